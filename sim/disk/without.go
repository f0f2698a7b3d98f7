package disk

import (
	"cmp"
	"math"
	"slices"
)

// Change is the smallest unit that a power loss can undo: an operation on names, a new size, or new
// contents of one sector.
type Change struct {
	Stamp uint64 // the operation that made the change; see [Disk.Stamp]
	Part  int64  // a sector number, PartSize or PartName
}

// The values of Change.Part that are not sector numbers.
const (
	PartName = -2
	PartSize = -1
)

// Stamp returns the number of the last operation that changed a name, a size or contents. Stamps
// count up from 1, and do not depend on the personality.
func (d *Disk) Stamp() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.stamp
}

// Unsynced returns the changes that a power loss could undo, ordered by stamp and part. It omits
// writes that left a sector as it was.
func (d *Disk) Unsynced() []Change {
	d.mu.Lock()
	defer d.mu.Unlock()
	var out []Change
	for i := range d.pending {
		if op := &d.pending[i]; op.kind != opSize {
			out = append(out, Change{op.stamp, PartName})
		}
	}
	for _, s := range d.table {
		n := s.node
		if !n.linked && !n.durableLinked && n.refs == 0 {
			continue // only a handle reaches it, and no power loss keeps handles
		}
		for _, op := range n.sizes {
			out = append(out, Change{op.stamp, PartSize})
		}
		for i := range n.dirty {
			e := &n.dirty[i]
			for v := 1; v <= e.newest(); v++ {
				if !e.isCut(v) && e.changes(n, v) {
					out = append(out, Change{e.stampOf(v), e.number})
				}
			}
		}
	}
	slices.SortFunc(out, func(a, b Change) int {
		return cmp.Or(cmp.Compare(a.Stamp, b.Stamp), cmp.Compare(a.Part, b.Part))
	})
	return out
}

// Without returns the image of a power loss that undoes the changes for which lost returns true,
// along with the operations on names that depend on them. The image is always one that
// [Disk.Crashes] yields, so a change survives regardless if a surviving one implies it, as a later
// write to the same sector does. A truncation takes effect entirely or not at all. d is unchanged.
func (d *Disk) Without(lost func(Change) bool) *Disk {
	d = d.Clone()
	ch := choice{ops: make([]bool, len(d.pending))}
	for i := range d.pending {
		op := &d.pending[i]
		c := Change{op.stamp, PartName}
		if op.kind == opSize {
			c.Part = PartSize
		}
		if d.personality == Ordered {
			journalIntact := i == 0 || ch.ops[i-1]
			ch.ops[i] = journalIntact && !lost(c)
		} else {
			ch.ops[i] = d.allowed(ch.ops[:i], op) && !lost(c)
		}
	}
	d.spread(&ch.space, ch.ops)
	last := ch.journalCut(d)
	for _, n := range ch.space.nodes {
		if !n.dir && n.unsynced() {
			d.fileWithout(ch.add(n), last, lost)
		}
	}
	return d.image(&ch, new(owner))
}

// fileWithout chooses the newest admissible size and sectors of a file that are not lost.
func (d *Disk) fileWithout(f *fileChoice, last uint64, lost func(Change) bool) {
	n := f.node
	low, high := d.sizeWindow(n, last)
	f.sizes = high
	for f.sizes > low && lost(Change{n.sizes[f.sizes-1].stamp, PartSize}) {
		f.sizes--
	}
	firstLostSize := uint64(math.MaxUint64)
	if f.sizes < len(n.sizes) {
		firstLostSize = n.sizes[f.sizes].stamp
	}
	f.versions = make([]int, len(n.dirty))
	for i := range n.dirty {
		e := &n.dirty[i]
		low, high := d.versionWindow(n, f.sizes, e)
		f.versions[i] = low
		for v := low + 1; v <= high; v++ {
			stamp := e.stampOf(v)
			var survives bool
			if e.isCut(v) {
				survives = stamp < firstLostSize // a truncation goes with its size
			} else {
				survives = e.changes(n, v) && !lost(Change{stamp, e.number})
			}
			if survives {
				f.versions[i] = v
			}
		}
	}
}

// isCut reports whether version v ≥ 1 comes from a truncation.
func (s *dirtySector) isCut(v int) bool {
	if v <= len(s.mid) {
		return s.mid[v-1].cut
	}
	return s.cut
}

// changes reports whether version v ≥ 1 differs from the one before. A write after a truncation
// always counts, because it can survive without the truncation.
func (s *dirtySector) changes(n *inode, v int) bool {
	afterTruncation := v > 1 && s.isCut(v-1)
	return afterTruncation || s.data(n, v).differs(s.data(n, v-1), 0, sectorSize)
}

// Extents calls visit with each range of the file that may hold bytes other than zero, in order,
// and stops at the first error. visit must not retain data or use the disk.
func (d *Disk) Extents(f Ino, visit func(off int64, data []byte) error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	n, err := d.file("read", f)
	if err != nil {
		return err
	}
	const leafSize = leafSectors * sectorSize
	buf := make([]byte, min(n.size, leafSize))
	for i, l := range n.content.leaves {
		off := int64(i) * leafSize
		if l == nil || off >= n.size || !l.beyond(0, leafPages) {
			continue
		}
		data := buf[:min(leafSize, n.size-off)]
		l.read(data, 0)
		if err := visit(off, data); err != nil {
			return err
		}
	}
	return nil
}

// SyncAll makes every file and name durable, like sync(2).
func (d *Disk) SyncAll() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.commit(d.stamp)
	for i := range d.table {
		if n := d.table[i].node; n.unsynced() {
			d.syncFile(d.own(n.ino))
		}
	}
}
