// Package fifo implements a queue in a single slice, so that its items can be read without copying.
package fifo

// Queue is a FIFO queue. The zero value is empty. It is not safe for concurrent use.
type Queue[T any] struct {
	items []T
	head  int // index of the oldest item
}

// Len returns the number of items.
func (q *Queue[T]) Len() int { return len(q.items) - q.head }

// Items returns the items, oldest first. The slice aliases the queue and is valid until the next
// Push.
func (q *Queue[T]) Items() []T { return q.items[q.head:] }

// Push appends an item, in amortised constant time.
func (q *Queue[T]) Push(item T) {
	// Reclaim the popped prefix once it is half of the slice, so that each item that is copied is
	// paid for by one that was popped.
	if q.head > 0 && q.head >= len(q.items)/2 {
		n := copy(q.items, q.Items())
		clear(q.items[n:])
		q.items = q.items[:n]
		q.head = 0
	}
	q.items = append(q.items, item)
}

// Pop removes and returns the oldest item. The queue must not be empty.
func (q *Queue[T]) Pop() T {
	item := q.items[q.head]
	q.Drop(1)
	return item
}

// Drop removes the n oldest items.
func (q *Queue[T]) Drop(n int) {
	clear(q.Items()[:n]) // so that the slice keeps nothing alive
	q.head += n
}

// Keep removes all but the n oldest items.
func (q *Queue[T]) Keep(n int) {
	clear(q.Items()[n:])
	q.items = q.items[:q.head+n]
}
