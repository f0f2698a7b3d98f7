package ledger

import (
	"cmp"
	"slices"
)

// slot stands for an entry in a queue. Slots are ordered by due time, and then by offset.
type slot struct{ dueMs, offset int64 }

func (s slot) compare(t slot) int {
	if s.dueMs != t.dueMs {
		return cmp.Compare(s.dueMs, t.dueMs)
	}
	return cmp.Compare(s.offset, t.offset)
}

func (s slot) before(t slot) bool {
	if s.dueMs != t.dueMs {
		return s.dueMs < t.dueMs
	}
	return s.offset < t.offset
}

// queue is a min-heap of slots. Every delivery passes through it, so it avoids the indirect calls
// of container/heap.
type queue []slot

func (q *queue) push(s slot) {
	*q = append(*q, s)
	h := *q

	// Move parents down until the free position is where s belongs.
	i := len(h) - 1
	for i > 0 {
		parent := (i - 1) / 2
		if !s.before(h[parent]) {
			break
		}
		h[i] = h[parent]
		i = parent
	}
	h[i] = s
}

// pop removes and returns the first slot. The queue must not be empty.
func (q *queue) pop() slot {
	h := *q
	n := len(h) - 1
	first, last := h[0], h[n]

	// Move the earlier child up until the free position is where last belongs.
	i := 0
	for child := 1; child < n; child = 2*i + 1 {
		if child+1 < n && h[child+1].before(h[child]) {
			child++
		}
		if !h[child].before(last) {
			break
		}
		h[i] = h[child]
		i = child
	}
	h[i] = last
	*q = h[:n]
	return first
}

// remove removes an offset's slot in linear time, and reports whether there was one.
func (q *queue) remove(offset int64) bool {
	h := *q
	i := slices.IndexFunc(h, func(s slot) bool { return s.offset == offset })
	if i < 0 {
		return false
	}
	// Move each of the slot's ancestors one level down, which overwrites the slot. That leaves a
	// spare slot at the root, for pop to remove.
	for ; i > 0; i = (i - 1) / 2 {
		h[i] = h[(i-1)/2]
	}
	q.pop()
	return true
}

// dropBelow removes the slots of all offsets below the given one.
func (q *queue) dropBelow(offset int64) {
	*q = slices.DeleteFunc(*q, func(s slot) bool { return s.offset < offset })
	slices.SortFunc(*q, slot.compare) // a sorted slice is a heap
}
