package disk

import (
	"fmt"
	"io"
	"strings"
)

// DurableFile returns a copy of what the file at path would contain if all unsynced state were
// lost. It returns false if the file would not exist.
func (d *Disk) DurableFile(path string) ([]byte, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.durableFile(path)
	if n == nil {
		return nil, false
	}
	return n.durablePrefix(n.durableSize), true
}

// DurableHead is like DurableFile, but ends at the first 64 KiB of zeros or soon after it. It is
// for searching a preallocated file, whose megabytes of zeros would dominate the cost of a run.
func (d *Disk) DurableHead(path string) ([]byte, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.durableFile(path)
	if n == nil {
		return nil, false
	}
	const leafSize = leafSectors * sectorSize
	size := int64(2 * leafSize)
	for i := int64(0); !n.content.isBlank(i) || !n.content.isBlank(i+1); i++ {
		size += leafSize
	}
	return n.durablePrefix(min(size, n.durableSize)), true
}

// durableFile returns the file that path would name after a power loss, or nil.
func (d *Disk) durableFile(path string) *inode {
	n := d.node(rootIno)
	for name := range strings.SplitSeq(path, "/") {
		if !n.dir {
			return nil
		}
		i := get(n.durable, name)
		if i == 0 {
			return nil
		}
		n = d.node(i)
	}
	if n.dir {
		return nil
	}
	return n
}

func (n *inode) durablePrefix(size int64) []byte {
	b := make([]byte, size)
	n.content.read(b, 0)
	for i := range n.dirty {
		e := &n.dirty[i]
		if off := e.number * sectorSize; off < size {
			to := b[off:min(off+sectorSize, size)]
			clear(to)
			if e.base != nil {
				copy(to, e.base[:])
			}
		}
	}
	return b
}

// Durable returns a copy of the disk with all unsynced state lost.
func (d *Disk) Durable() *Disk {
	c := d.Clone()
	c.PowerLoss(nil)
	return c
}

// Dump writes the visible and durable names, each file's unsynced state and the pending operations
// to w, for debugging.
func (d *Disk) Dump(w io.Writer) {
	d.mu.Lock()
	defer d.mu.Unlock()
	fmt.Fprintf(w, "%s disk, operation %d, generation %d, %d pages used\n",
		d.personality, d.stamp, d.generation, d.usedPages)
	for i := range d.table {
		d.table[i].node.dump(w, d.holds[d.table[i].ino])
	}
	for i := range d.pending {
		fmt.Fprintf(w, "pending %s\n", &d.pending[i])
	}
}

func (n *inode) dump(w io.Writer, holds int) {
	state := "unlinked"
	switch {
	case n.linked && n.durableLinked:
		state = "linked"
	case n.linked:
		state = "linked, name unsynced"
	case n.durableLinked:
		state = "unlinked, removal unsynced"
	}
	if holds > 0 {
		state = fmt.Sprintf("%s, open %d times", state, holds)
	}
	if n.dir {
		fmt.Fprintf(w, "inode %d directory %q: %s\n", n.ino, n.name, state)
		for _, e := range n.entries {
			fmt.Fprintf(w, "  visible %q -> %d\n", e.name, e.ino)
		}
		for _, e := range n.durable {
			fmt.Fprintf(w, "  durable %q -> %d\n", e.name, e.ino)
		}
		return
	}
	fmt.Fprintf(w, "inode %d file %q: %s, size %d, durable size %d\n", n.ino, n.name, state, n.size, n.durableSize)
	for _, op := range n.sizes {
		fmt.Fprintf(w, "  operation %d size %d -> %d explicit=%t\n", op.stamp, op.prev, op.size, op.explicit)
	}
	for i := range n.dirty {
		e := &n.dirty[i]
		kind := "dirty"
		if e.clean {
			kind = "clean but not on disk"
		}
		fmt.Fprintf(w, "  sector %d %s: operation %d, %d contents before\n", e.number, kind, e.stamp, len(e.mid)+1)
	}
}

// String describes the operation.
func (op *nameOp) String() string {
	var s string
	switch op.kind {
	case opLink:
		s = fmt.Sprintf("link %d:%q -> %d", op.dir, op.name, op.ino)
	case opUnlink:
		s = fmt.Sprintf("unlink %d:%q, was %d", op.dir, op.name, op.replaced)
	case opRename:
		s = fmt.Sprintf("rename %d:%q to %d:%q -> %d, replacing %d",
			op.dir, op.name, op.toDir, op.toName, op.ino, op.replaced)
	case opSize:
		s = fmt.Sprintf("size of %d", op.ino)
	}
	return fmt.Sprintf("operation %d %s, after %v", op.stamp, s, op.deps)
}
