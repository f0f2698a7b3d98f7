// Package cursorfile has the format of the file that says how far each child of a topic has copied
// one partition. The file lives in the directory of that partition, and is replaced as a whole.
package cursorfile

import (
	"narad/ident"
	"narad/internal/jsonfile"
	"narad/metastore"
	"narad/vfs"
)

// Name is the name of the file.
const Name = "fanout.cursors"

const kind jsonfile.Kind = "NARADFAN"

// ErrDamaged reports bytes that this program did not write.
var ErrDamaged = jsonfile.ErrDamaged

// File is the content of the file.
type File struct {
	Incarnation ident.Incarnation `json:"incarnation"` // of the parent
	Partition   int32             `json:"partition"`
	Lineage     uint64            `json:"lineage,omitempty"` // of the partition's assignment
	// Version is the version of the metastore whose links have a cursor here.
	Version uint64   `json:"version"`
	Cursors []Cursor `json:"cursors"`
}

// Cursor is the progress of one link.
type Cursor struct {
	Child string `json:"child"`
	Epoch string `json:"epoch"` // of the link
	// Next is the first offset that the child may lack.
	Next ident.Offset `json:"next_offset"`
	// Dropped counts the records below Next that were gone before they were copied.
	Dropped int64 `json:"dropped,omitempty"`
	// Layout holds for the record at Next. If Grown is set, it holds from GrownFrom on.
	Layout    metastore.Layout `json:"layout,omitzero"`
	Grown     metastore.Layout `json:"grown,omitzero"`
	GrownFrom ident.Offset     `json:"grown_from,omitempty"`
}

// AtStart returns the cursor of a link that has copied nothing of a partition yet.
func AtStart(l metastore.Link, partition int32) Cursor {
	return Cursor{Child: l.Child, Epoch: l.Epoch, Next: l.Start(partition).Offset, Layout: l.Layout}
}

// Write replaces the file in a directory, durably.
func (f File) Write(dir vfs.Dir) error { return kind.Write(dir, Name, f) }

// Read reads the file in a directory. Errors: ErrDamaged, or one of the file system.
func Read(dir vfs.Dir) (f File, err error) {
	if err := kind.Read(dir, Name, &f); err != nil {
		return File{}, err
	}
	for _, c := range f.Cursors {
		if min(c.Next, c.Dropped, c.GrownFrom) < 0 || min(c.Layout.Partitions, c.Grown.Partitions) < 0 {
			return File{}, ErrDamaged
		}
	}
	return f, nil
}
