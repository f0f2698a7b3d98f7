package topicdir

import (
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/internal/statefile"
)

// This file has the format of the file that says how far each child of a topic has copied
// one partition. The file lives in the directory of that partition, and is replaced as a whole.

// CursorsName is the name of the file.
const CursorsName = "fanout.cursors"

const cursorsFile statefile.Kind = "NARADFAN"

// ErrDamaged reports bytes that this program did not write.
var ErrDamaged = statefile.ErrDamaged

// Cursors is the content of the file.
type Cursors struct {
	Incarnation base.Incarnation `json:"incarnation"` // of the parent
	Partition   int32            `json:"partition"`
	Lineage     uint64           `json:"lineage,omitempty"` // of the partition's assignment
	// Version is the version of the metastore whose links have a cursor here.
	Version uint64   `json:"version"`
	Cursors []Cursor `json:"cursors"`
}

// Cursor is the progress of one link.
type Cursor struct {
	Child string `json:"child"`
	Epoch string `json:"epoch"` // of the link
	// Next is the first offset that the child may lack.
	Next base.Offset `json:"next_offset"`
	// Dropped counts the records below Next that were gone before they were copied.
	Dropped int64 `json:"dropped,omitempty"`
	// Layout holds for the record at Next. If Grown is set, it holds from GrownFrom on.
	Layout    metastore.Layout `json:"layout,omitzero"`
	Grown     metastore.Layout `json:"grown,omitzero"`
	GrownFrom base.Offset      `json:"grown_from,omitempty"`
}

// InitialCursor returns the cursor of a link that has copied nothing of a partition yet.
func InitialCursor(l metastore.Link, partition int32) Cursor {
	return Cursor{Child: l.Child, Epoch: l.Epoch, Next: l.Start(partition).Offset, Layout: l.Layout}
}

// Write replaces the file in a directory, durably.
func (f Cursors) Write(dir vfs.Dir) error { return cursorsFile.Write(dir, CursorsName, f) }

// ReadCursors reads the file in a directory. Errors: ErrDamaged, or one of the file system.
func ReadCursors(dir vfs.Dir) (f Cursors, err error) {
	if err := cursorsFile.Read(dir, CursorsName, &f); err != nil {
		return Cursors{}, err
	}
	for _, c := range f.Cursors {
		if min(c.Next, c.Dropped, c.GrownFrom) < 0 || min(c.Layout.Partitions, c.Grown.Partitions) < 0 {
			return Cursors{}, ErrDamaged
		}
	}
	return f, nil
}
