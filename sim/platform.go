package sim

import (
	"narad/env/vfs"
	"narad/sim/disk"
)

// Platform selects the optional interfaces of package vfs that a machine's files have. The engine
// takes different paths for each.
type Platform uint8

// The platforms.
const (
	Portable Platform = iota // none
	Linux                    // [vfs.Walker] and [vfs.SyncWriter]
	MacOS                    // [vfs.DeviceSyncer]
)

// String implements fmt.Stringer.
func (p Platform) String() string { return [...]string{"portable", "linux", "macos"}[p] }

// onPlatform adds the methods of the machine's platform.
func (d *dir) onPlatform() vfs.Dir {
	switch d.p.machine.config.Platform {
	case Linux:
		return linuxDir{d}
	case MacOS:
		return macDir{d}
	}
	return d
}

// onPlatform adds the methods of the machine's platform.
func (f *file) onPlatform() vfs.File {
	switch f.p.machine.config.Platform {
	case Linux:
		return linuxFile{f}
	case MacOS:
		return macFile{f}
	}
	return f
}

type (
	linuxDir  struct{ *dir }
	linuxFile struct{ *file }
	macDir    struct{ *dir }
	macFile   struct{ *file }
)

// StatWithin implements vfs.Walker.
func (d linuxDir) StatWithin(dir, base string) (vfs.ID, vfs.ID, error) {
	sub, err := d.OpenDir(dir)
	if err != nil {
		return vfs.ID{}, vfs.ID{}, err
	}
	defer sub.Close()
	info, err := sub.Stat(base)
	return sub.ID(), info.ID, err
}

// OpenWithin implements vfs.Walker.
func (d linuxDir) OpenWithin(dir, base string) (vfs.File, vfs.ID, error) {
	sub, err := d.OpenDir(dir)
	if err != nil {
		return nil, vfs.ID{}, err
	}
	defer sub.Close()
	f, err := sub.Open(base)
	return f, sub.ID(), err
}

// WriteAtSync implements vfs.SyncWriter. Unlike the real call, it also syncs earlier writes.
func (f linuxFile) WriteAtSync(b []byte, off int64) error {
	if _, err := f.WriteAt(b, off); err != nil {
		return err
	}
	return f.Sync()
}

// SyncToDevice implements vfs.DeviceSyncer.
func (d macDir) SyncToDevice() error { return d.sync(toDevice{d.p, d.inner.ID(), true}) }

// FlushDevice implements vfs.DeviceSyncer.
func (d macDir) FlushDevice() error { return d.p.flushDevice(d.path, d.kind) }

// SyncToDevice implements vfs.DeviceSyncer.
func (f macFile) SyncToDevice() error { return f.sync(toDevice{f.p, f.inner.ID(), false}) }

// FlushDevice implements vfs.DeviceSyncer.
func (f macFile) FlushDevice() error { return f.p.flushDevice(f.path, f.kind) }

// toDevice is a file or directory that the next flush of the device makes durable, as it is then.
type toDevice struct {
	p   *Process
	id  vfs.ID
	dir bool
}

// Sync hands it to the device.
func (t toDevice) Sync() error {
	t.p.atDevice = append(t.p.atDevice, t)
	return nil
}

// flushDevice syncs what the process has handed to the device. A failure may lose all of it.
func (p *Process) flushDevice(path string, kind *fileKind) error {
	a, err := p.enter(OpSync, Target{p.machine.disk.Root(), path}, path, kind, 0)
	if err != nil {
		return err
	}
	sent, d := p.atDevice, p.machine.disk
	p.atDevice = nil
	if dead := a.wait(pendingOp{}); dead != nil {
		return dead
	}
	for _, t := range sent {
		ino := disk.Ino(t.id.Inode)
		switch info, err := d.Stat(ino); {
		case err != nil || info.ID != t.id: // it has been removed
		case !a.failing() && t.dir:
			_ = d.SyncDir(ino) // it exists
		case !a.failing():
			_ = d.Sync(ino)
		case !t.dir && (a.fault == SyncLost || a.fault == SyncVisible):
			d.SyncFails(ino, a.fault == SyncVisible)
		}
	}
	if a.failing() {
		return a.fail(a.errno())
	}
	return nil
}
