package committer

import "narad/internal/minheap"

// evictionHeap orders the evictable descriptors, least recently written first (COM-34).
//
// An entry goes stale when its partition is written again or loses its descriptor, as nearly all do
// before reaching the top. Stale entries are skipped lazily, which is cheaper than finding and
// removing them.
//
// Entries are keyed by lastWrite, which is unique.
type evictionHeap struct {
	entries minheap.Heap[uint64, *consumerFile]
}

type evictionEntry minheap.Entry[uint64, *consumerFile]

// isValid reports whether the entry is current: its partition has not been written since, and can
// still be evicted.
func (v evictionEntry) isValid() bool { return v.Value.lastWrite == v.Key && v.Value.evictable() }

// offer adds p unless it already has a current entry. open is the number of open descriptors.
func (vs *evictionHeap) offer(p *consumerFile, open int) {
	if p.offered == p.lastWrite {
		return
	}
	p.offered = p.lastWrite
	vs.entries.Push(p.lastWrite, p)

	// Each open descriptor has at most one current entry, so a sweep removes at least half of the
	// entries and its cost is amortized over the pushes.
	if len(vs.entries) > 2*open+minEvictions {
		vs.sweep()
	}
}

// minEvictions is the heap size below which sweeping is not worthwhile.
const minEvictions = 64

// take removes and returns the least recently written evictable partition, or nil.
func (vs *evictionHeap) take() *consumerFile {
	for len(vs.entries) > 0 {
		first := evictionEntry(vs.entries.Pop())
		first.withdraw()
		if first.isValid() {
			return first.Value
		}
	}
	return nil
}

// withdraw allows the partition to be offered again.
func (v evictionEntry) withdraw() {
	if v.Value.offered == v.Key {
		v.Value.offered = 0
	}
}

// sweep removes the stale entries.
func (vs *evictionHeap) sweep() {
	kept := vs.entries[:0]
	for _, v := range vs.entries {
		if evictionEntry(v).isValid() {
			kept = append(kept, v)
		} else {
			evictionEntry(v).withdraw()
		}
	}
	clear(vs.entries[len(kept):])
	vs.entries = kept
	kept.Init()
}
