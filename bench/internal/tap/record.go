package tap

import (
	"errors"

	"narad/env/vfs"
	"narad/sim/disk"
	"narad/sim/recorder"
)

// ErrNoRecord is returned by CutPower if the file system was not created with Recording.
var ErrNoRecord = errors.New("tap: the file system keeps no record")

// Recording wraps below in a file system that counts and records calls. All files must be created
// through it. It keeps their contents in memory.
func Recording(below vfs.FS) *FS {
	r := recorder.New(below, disk.New(disk.Adversarial), nil)
	return &FS{below: r, record: r}
}

// Cut is the state of the disk at a simulated power loss.
type Cut struct{ disk *disk.Disk }

// CutPower simulates a power loss at some point during the call and returns the disk's state. The
// real files are unaffected.
func (t *FS) CutPower() (Cut, error) {
	if t.record == nil {
		return Cut{}, ErrNoRecord
	}
	return Cut{t.record.Cut()}, nil
}

// Least returns the disk with only the synced data.
func (c Cut) Least() vfs.FS { return disk.FS(c.disk.Durable()) }

// Image returns one possible disk image after the power loss. choose decides which unsynced
// sectors, file sizes and directory entries survive.
func (c Cut) Image(choose disk.Chooser) vfs.FS {
	d := c.disk.Clone()
	d.PowerLoss(choose)
	return disk.FS(d)
}
