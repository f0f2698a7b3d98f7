package disk

import (
	"math"
	"slices"
)

// dirtySector is a sector whose durable contents may differ from the cached ones. Its versions are
// numbered: 0 is the durable one, then those in mid, and last the cached one.
type dirtySector struct {
	number int64
	// clean means that no sync will write the sector even though the disk still holds base, because
	// of a failed sync or a lost write. Eviction or a power loss exposes base again.
	clean bool
	cut   bool      // the newest version comes from a truncation
	stamp uint64    // operation that wrote the newest version
	base  *sector   // durable contents; nil is zeros
	mid   []version // intermediate versions, oldest first
}

// version is a past state of a sector. It may also stand in for an older one that shorten dropped.
type version struct {
	stamp uint64 // operation that wrote it
	cut   bool
	data  *sector // never changes; nil is zeros
}

// newest returns the newest version that may be on disk after a power loss.
func (s *dirtySector) newest() int {
	if s.clean {
		return 0
	}
	return len(s.mid) + 1
}

// stampOf returns the operation that wrote version v.
func (s *dirtySector) stampOf(v int) uint64 {
	switch {
	case v == 0:
		return 0
	case v <= len(s.mid):
		return s.mid[v-1].stamp
	}
	return s.stamp
}

// data returns version v of a sector of f.
func (s *dirtySector) data(f *inode, v int) *sector {
	switch {
	case v == 0:
		return s.base
	case v <= len(s.mid):
		return s.mid[v-1].data
	}
	return f.content.sector(s.number)
}

// upTo returns the newest version written at or before stamp.
func (s *dirtySector) upTo(stamp uint64) int {
	v := s.newest()
	for v > 0 && s.stampOf(v) > stamp {
		v--
	}
	return v
}

// sizeOp is one unsynced change of a file's size.
type sizeOp struct {
	stamp      uint64
	prev, size int64 // before and after
	// explicit is set for Truncate and Preallocate, which an Ordered disk journals immediately,
	// but not for an extending write.
	explicit bool
}

// findDirty returns the index of the first dirty sector not below s.
func (n *inode) findDirty(s int64) int {
	if l := len(n.dirty); l == 0 || n.dirty[l-1].number < s {
		return l // the common case: an append
	}
	low, high := 0, len(n.dirty)
	for low < high {
		if m := (low + high) / 2; n.dirty[m].number < s {
			low = m + 1
		} else {
			high = m
		}
	}
	return low
}

func (n *inode) insertDirty(at int, s dirtySector) {
	if at == len(n.dirty) {
		n.dirty = append(n.dirty, s)
	} else {
		n.dirty = slices.Insert(n.dirty, at, s)
	}
}

// shorten drops an intermediate version when there are too many. The next version takes its place,
// as if it had been written that early. On an Ordered disk a version never moves across a
// truncation, because it must not be visible before it.
func (s *dirtySector) shorten(p Personality) {
	if len(s.mid)+2 <= maxVersions {
		return
	}
	// The oldest intermediate version is the last candidate.
	for _, i := range [...]int{1, 2, 3, 0} {
		if p == Adversarial || !s.mid[i+1].cut {
			s.mid[i+1].stamp = s.mid[i].stamp
			s.mid[i+1].cut = s.mid[i].cut
			s.mid = slices.Delete(s.mid, i, i+1)
			return
		}
	}
}

// makeDurable makes version v durable and drops the older ones. It reports whether the sector is
// still dirty.
func (s *dirtySector) makeDurable(n *inode, v int) bool {
	switch {
	case v == 0:
		return true
	case v <= len(s.mid):
		s.base = s.mid[v-1].data
		s.mid = slices.Delete(s.mid, 0, v)
		return true
	}
	return false
}

// sizeAt returns the size after the oldest count unsynced changes.
func (n *inode) sizeAt(count int) int64 {
	if count == 0 {
		return n.durableSize
	}
	return n.sizes[count-1].size
}

// dataOf returns, for an Ordered disk, the stamp of the latest of the first count size changes that
// forces sector s to disk, or 0 if there is none. Growth forces the written data; a truncation
// forces the zeroing.
func (n *inode) dataOf(count int, s int64) uint64 {
	for i := count - 1; i >= 0; i-- {
		op := &n.sizes[i]
		grew := !op.explicit && s >= op.prev/sectorSize && s*sectorSize < op.size
		cut := op.size < op.prev && s >= op.size/sectorSize && s*sectorSize < op.prev
		if grew || cut {
			return op.stamp
		}
	}
	return 0
}

// freedBy returns, for an Ordered disk, the stamp of the earliest size change after the first count
// that frees sector s's page, or math.MaxUint64 if there is none. Later writes to the page cannot
// reach the disk before that change does.
func (n *inode) freedBy(count int, s int64) uint64 {
	for i := count; i < len(n.sizes); i++ {
		op := &n.sizes[i]
		if op.size < op.prev && s/pageSectors >= pagesOf(op.size) && s*sectorSize < op.prev {
			return op.stamp
		}
	}
	return math.MaxUint64
}
