// Package minheap implements a binary min-heap. Unlike container/heap, it neither allocates per
// entry nor calls a comparison function, which matters on the lease path.
package minheap

import "cmp"

// Entry is a value with its key.
type Entry[K cmp.Ordered, V any] struct {
	Key   K
	Value V
}

// Heap has an entry with the smallest key at index 0. The zero value is empty. A caller that
// changes the slice itself must call Init afterwards.
type Heap[K cmp.Ordered, V any] []Entry[K, V]

// Init establishes the heap order in linear time.
func (h Heap[K, V]) Init() {
	for i := len(h)/2 - 1; i >= 0; i-- {
		h.down(i, h[i])
	}
}

// Push adds an entry.
func (h *Heap[K, V]) Push(key K, value V) {
	e := Entry[K, V]{Key: key, Value: value}
	*h = append(*h, e)

	// Move larger ancestors down, and write e only once its place is known.
	s := *h
	i := len(s) - 1
	for i > 0 {
		parent := (i - 1) / 2
		if key >= s[parent].Key {
			break
		}
		s[i] = s[parent]
		i = parent
	}
	s[i] = e
}

// Pop removes and returns the first entry. The heap must not be empty.
func (h *Heap[K, V]) Pop() Entry[K, V] {
	s := *h
	n := len(s) - 1
	first, last := s[0], s[n]
	s[n] = Entry[K, V]{} // so that the slice keeps nothing alive
	*h = s[:n]
	if n > 0 {
		h.down(0, last)
	}
	return first
}

// down places e at index i or below, moving smaller children up to make room. It overwrites h[i].
func (h Heap[K, V]) down(i int, e Entry[K, V]) {
	for child := 2*i + 1; child < len(h); child = 2*i + 1 {
		if child+1 < len(h) && h[child+1].Key < h[child].Key {
			child++
		}
		if e.Key <= h[child].Key {
			break
		}
		h[i] = h[child]
		i = child
	}
	h[i] = e
}
