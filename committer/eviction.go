package committer

import "narad/internal/minheap"

// evictionHeap holds the descriptors that may be closed. The one whose partition was written
// longest ago comes first (COM-34).
//
// An entry becomes stale when its partition is written again or loses its descriptor. Nearly every
// partition does so before its turn comes. Searching the heap each time would cost more than
// skipping stale entries at the end, so they stay until then.
//
// The key of an entry is lastWrite, which no two partitions share.
type evictionHeap struct {
	entries minheap.Heap[uint64, *consumerFile]
}

type evictionEntry minheap.Entry[uint64, *consumerFile]

// isValid reports whether the entry is not stale.
func (v evictionEntry) isValid() bool { return v.Value.lastWrite == v.Key && v.Value.evictable() }

// offer adds p unless it has an entry.
func (vs *evictionHeap) offer(p *consumerFile, held int) {
	if p.offered == p.lastWrite {
		return
	}
	p.offered = p.lastWrite
	vs.entries.Push(p.lastWrite, p)
	if len(vs.entries) > 2*held+minEvictions {
		vs.sweep()
	}
}

// minEvictions is the number of entries below which a sweep for stale ones is not worth its cost.
const minEvictions = 64

// take removes and returns the first partition with a valid entry, or nil if there is none.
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

// withdraw allows a new entry for the partition.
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
