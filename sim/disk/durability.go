package disk

import (
	"bytes"
	"fmt"
	"strings"
)

// AtRisk describes what a power loss right now could lose from the file at path: a visible byte in
// [from, to), its size, or its name or that of an ancestor directory other than the first. It
// returns "" if nothing could be lost or the path does not exist. A negative from is relative to
// the end of the file, and a negative to means the end. For a directory, only names are checked.
//
// AtRisk always returns "" once [Disk.Lied] is true.
func (d *Disk) AtRisk(path string, from, to int64) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.lied {
		return ""
	}
	n := d.node(rootIno)
	below := false
	for name := range strings.SplitSeq(path, "/") {
		child := get(n.entries, name)
		if !n.dir || child == 0 {
			return ""
		}
		// The process does not have to sync the name of the first directory.
		durable := get(n.durable, name) == child && d.lastOn(n.ino, name) == 0
		if below && !durable {
			return fmt.Sprintf("the directory entry %s in %s", name, n.name)
		}
		n = d.node(child)
		below = true
	}
	if n.dir {
		return ""
	}
	if to < 0 || to > n.size {
		to = n.size
	}
	if from < 0 {
		from = max(0, n.size+from)
	}
	return n.atRisk(from, to)
}

// ContentsAtRisk is like [Disk.AtRisk] for a whole file, but ignores names.
func (d *Disk) ContentsAtRisk(path string) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	at, err := d.walk("stat", rootIno, path)
	if err != nil || at.ino == 0 || d.lied || d.node(at.ino).dir {
		return ""
	}
	n := d.node(at.ino)
	return n.atRisk(0, n.size)
}

// atRisk is [Disk.AtRisk] for the size and contents of a file.
func (n *inode) atRisk(from, to int64) string {
	minSize := n.durableSize
	for _, op := range n.sizes {
		minSize = min(minSize, op.prev, op.size)
	}
	if minSize < to {
		return fmt.Sprintf("it may shrink from %d bytes to %d", n.size, minSize)
	}
	for i := range n.dirty {
		e := &n.dirty[i]
		start := e.number * sectorSize
		lo, hi := max(from, start), min(to, start+sectorSize)
		if lo >= hi {
			continue
		}
		// The bytes are safe only if every version that may survive agrees with the cache.
		cached := n.content.sector(e.number)
		for v := range e.newest() + 1 {
			if e.data(n, v).differs(cached, lo-start, hi-start) {
				return fmt.Sprintf("sector %d of %s", e.number, n.name)
			}
		}
	}
	return ""
}

// MayGrow reports whether a power loss right now could undo a truncation of the file at path.
func (d *Disk) MayGrow(path string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	at, err := d.walk("stat", rootIno, path)
	if err != nil || at.ino == 0 || d.lied {
		return false
	}
	n := d.node(at.ino)
	maxSize := n.durableSize
	for _, op := range n.sizes {
		maxSize = max(maxSize, op.prev, op.size)
	}
	return maxSize > n.size
}

// differs reports whether two sectors, nil for zeros, differ in the bytes [lo, hi).
func (s *sector) differs(other *sector, lo, hi int64) bool {
	if s == nil {
		s = &zeros
	}
	if other == nil {
		other = &zeros
	}
	return !bytes.Equal(s[lo:hi], other[lo:hi])
}

// MayReturn reports whether a power loss right now could resurrect a removed file at path. The
// parent directory must exist.
func (d *Disk) MayReturn(path string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	at, err := d.walk("stat", rootIno, path)
	if err != nil || at.ino != 0 || d.lied {
		return false
	}
	if get(at.dir.durable, at.name) != 0 {
		return true
	}
	return d.lastOn(at.dir.ino, at.name) != 0
}

// UnsyncedSectors returns how many sectors of an open file a power loss could change.
func (d *Disk) UnsyncedSectors(file Ino) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.node(file).dirty)
}
