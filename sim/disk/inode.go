package disk

import (
	"cmp"
	"fmt"
	"io/fs"
	"slices"
	"syscall"

	"narad/env/vfs"
)

// owner is a copy-on-write token. A disk modifies inodes and leaves in place only if they carry its
// owner. [Disk.Clone] gives both disks new owners, so that each copies a shared inode before
// modifying it.
type owner struct{ _ byte } // not empty, or distinct owners could have the same address

// slot is an entry of Disk.table. It repeats the number so that a search need not load the inodes.
type slot struct {
	ino  Ino
	node *inode
}

// inode is a file or a directory. It stays in the table while it is linked, durably linked, open or
// mentioned by a pending operation, because in each case somebody can still reach it.
type inode struct {
	owner *owner
	ino   Ino
	dir   bool
	name  string // last name it had, for messages
	mtime int64

	linked        bool // a visible name leads to it
	durableLinked bool // a durable name leads to it
	refs          int  // pending operations that mention it
	// hard links: the number of visible and of durable names beyond the first
	aliases, durableAliases int32

	// directory
	parent  Ino      // visible
	entries []dirent // visible names, sorted
	durable []dirent // durable names, sorted

	// file
	content     content // page cache: visible contents, zeros beyond size
	size        int64   // visible
	durableSize int64
	sizes       []sizeOp      // unsynced sizes, oldest first; the last is the visible one
	dirty       []dirtySector // sectors whose durable contents differ from the cache, by number
	// pages below this index are allocated even if never written
	reserved int64
	pages    int64 // disk space in pages
	// the numbers of the pages that cannot be read, in order
	unreadable []int64
}

type dirent struct {
	name string
	ino  Ino
}

// find returns the index of an inode in the table, or -1.
func (d *Disk) find(i Ino) int {
	if d.recent < len(d.table) && d.table[d.recent].ino == i {
		return d.recent
	}
	at, ok := slices.BinarySearchFunc(d.table, i, func(s slot, i Ino) int { return cmp.Compare(s.ino, i) })
	if !ok {
		return -1
	}
	d.recent = at
	return at
}

// node returns an inode for reading, even an unlinked one, or nil if there is none.
func (d *Disk) node(i Ino) *inode {
	if at := d.find(i); at >= 0 {
		return d.table[at].node
	}
	return nil
}

// alive returns an inode that has a name or an open handle, or nil.
func (d *Disk) alive(i Ino) *inode {
	n := d.node(i)
	if n != nil && (n.linked || d.holds[i] > 0) {
		return n
	}
	return nil
}

// own returns an inode for writing, copying it first if it is shared.
func (d *Disk) own(i Ino) *inode {
	at := d.find(i)
	n := d.table[at].node
	if n.owner != d.owner {
		n = n.copy(d.owner)
		d.table[at].node = n
	}
	return n
}

// copy returns a copy that belongs to o; leaves of the contents stay shared.
func (n *inode) copy(o *owner) *inode {
	c := *n
	c.owner = o
	c.entries = slices.Clone(n.entries)
	c.durable = slices.Clone(n.durable)
	c.content.leaves = slices.Clone(n.content.leaves)
	c.sizes = slices.Clone(n.sizes)
	c.unreadable = slices.Clone(n.unreadable)
	c.dirty = slices.Clone(n.dirty)
	for i := range c.dirty {
		c.dirty[i].mid = slices.Clone(c.dirty[i].mid)
	}
	return &c
}

// reap forgets an inode that has no name and no handle and that no power loss can bring back.
func (d *Disk) reap(i Ino) {
	at := d.find(i)
	if at < 0 {
		return
	}
	n := d.table[at].node
	if n.linked || n.durableLinked || n.refs > 0 || d.holds[i] > 0 {
		return
	}
	d.table = slices.Delete(d.table, at, at+1)
}

// file returns an open or named file for reading.
func (d *Disk) file(op string, f Ino) (*inode, error) {
	n := d.alive(f)
	if n == nil {
		return nil, inoError(op, f, syscall.ENOENT)
	}
	if n.dir {
		return nil, nameError(op, n.name, syscall.EISDIR)
	}
	return n, nil
}

// directory returns an open or named directory for reading.
func (d *Disk) directory(op string, dir Ino) (*inode, error) {
	n := d.alive(dir)
	if n == nil {
		return nil, inoError(op, dir, syscall.ENOENT)
	}
	if !n.dir {
		return nil, nameError(op, n.name, syscall.ENOTDIR)
	}
	return n, nil
}

func (d *Disk) info(n *inode, name string) vfs.Info {
	return vfs.Info{Name: name, Dir: n.dir, Size: n.size, MTime: n.mtime, ID: d.id(n.ino)}
}

func (d *Disk) id(i Ino) vfs.ID { return vfs.ID{Device: d.Device, Inode: uint64(i)} }

// ID returns the identity of an inode on this disk.
func (d *Disk) ID(i Ino) vfs.ID { return d.id(i) }

// Stat describes an inode that has a name or an open handle.
func (d *Disk) Stat(i Ino) (vfs.Info, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.alive(i)
	if n == nil {
		return vfs.Info{}, inoError("stat", i, syscall.ENOENT)
	}
	return d.info(n, n.name), nil
}

func nameError(op, name string, err error) error { return &fs.PathError{Op: op, Path: name, Err: err} }

func inoError(op string, i Ino, err error) error {
	return &fs.PathError{Op: op, Path: fmt.Sprintf("inode %d", i), Err: err}
}
