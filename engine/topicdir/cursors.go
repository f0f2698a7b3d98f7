package topicdir

import (
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/internal/statefile"
)

// CursorsName is the file in a partition's directory that records how much of the partition each
// fan-out child has copied. It is replaced atomically.
const CursorsName = "fanout.cursors"

// LeaderClockName is the file in a replicated partition's directory that records how far this
// node's wall clock is from that of the partition's last leader.
const LeaderClockName = "leader.clock"

// CursorsFile is the format of the cursors file.
const CursorsFile statefile.Kind = "NARADFAN"

// ErrDamaged reports a corrupt cursors file.
var ErrDamaged = statefile.ErrDamaged

// Cursors is the content of the cursors file.
type Cursors struct {
	Incarnation base.Incarnation `json:"incarnation"` // of the parent
	Partition   int32            `json:"partition"`
	Lineage     uint64           `json:"lineage,omitempty"` // of the partition's assignment
	// Version is the metastore version whose links have a cursor here.
	Version uint64   `json:"version"`
	Cursors []Cursor `json:"cursors"`
}

// Cursor is the progress of one link.
type Cursor struct {
	Child string `json:"child"`
	Epoch string `json:"epoch"` // of the link
	// Next is the first offset that the child may be missing.
	Next base.Offset `json:"next_offset"`
	// Dropped counts the records below Next that were removed before they could be copied.
	Dropped int64 `json:"dropped,omitempty"`
	// TombstonesBelow is the offset after the last tombstone that the cursor has passed, or 0.
	TombstonesBelow base.Offset `json:"tombstones_below,omitempty"`
	// Layout applies to the record at Next. If Grown is set, it applies from GrownFrom on.
	Layout    metastore.Layout `json:"layout,omitzero"`
	Grown     metastore.Layout `json:"grown,omitzero"`
	GrownFrom base.Offset      `json:"grown_from,omitempty"`
}

func (c Cursor) hasNegativeField() bool {
	return c.Next < 0 || c.Dropped < 0 || c.GrownFrom < 0 ||
		c.Layout.Partitions < 0 || c.Grown.Partitions < 0
}

// InitialCursor returns the cursor of a link that has not copied anything from the partition yet.
func InitialCursor(l metastore.Link, partition int32) Cursor {
	return Cursor{Child: l.Child, Epoch: l.Epoch, Next: l.Start(partition).Offset, Layout: l.Layout}
}

// Write durably replaces the cursors file in dir.
func (f Cursors) Write(dir vfs.Dir) error { return CursorsFile.Write(dir, CursorsName, f) }

// ReadCursors reads the cursors file in dir. It returns ErrDamaged or a file system error on
// failure.
func ReadCursors(dir vfs.Dir) (f Cursors, err error) {
	if err := CursorsFile.Read(dir, CursorsName, &f); err != nil {
		return Cursors{}, err
	}
	for _, c := range f.Cursors {
		if c.hasNegativeField() {
			return Cursors{}, ErrDamaged
		}
	}
	return f, nil
}
