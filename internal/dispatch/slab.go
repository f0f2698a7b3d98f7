package dispatch

import "sync"

// slab is memory for the keys and payloads of several records of one queue. The records are
// committed in their order, so a slab lives little longer than its first record.
type slab struct {
	buf     []byte
	records int // how many records of the queue are in it
}

// slabSize is the size of the slabs that are pooled. A queue with few bytes gets smaller ones, so
// that it takes little more memory than its records do. A larger record gets a slab of its own.
const slabSize = 32 << 10

// slabs holds free slabs. Nothing that a program can observe depends on which slab a queue gets.
var slabs = sync.Pool{New: func() any { return &slab{buf: make([]byte, 0, slabSize)} }}

// slabFor returns the size of the next slab of a queue that holds so many bytes.
func slabFor(bytes int) int {
	if bytes >= slabSize/2 {
		return slabSize
	}
	return bytes
}

func newSlab(size int) *slab {
	if size == slabSize {
		return slabs.Get().(*slab)
	}
	return &slab{buf: make([]byte, 0, size)}
}

func (s *slab) free() {
	if cap(s.buf) == slabSize {
		s.buf = s.buf[:0]
		slabs.Put(s)
	}
}

// copyIn copies the bytes of a record into memory of the queue: the log's reader reuses its buffer.
func (q *sendQueue) copyIn(r *pending) {
	size := r.bytes()
	if q.slab == nil || cap(q.slab.buf)-len(q.slab.buf) < size {
		q.leaveSlab()
		q.slab = newSlab(max(size, slabFor(q.bytes)))
	}
	s, begin, middle := q.slab, len(q.slab.buf), len(q.slab.buf)+len(r.key)
	s.buf = append(append(s.buf, r.key...), r.payload...)
	r.key, r.payload = s.buf[begin:middle:middle], s.buf[middle:len(s.buf):len(s.buf)]
	s.records++
	r.slab = s
}

// leaveSlab puts nothing more into the current slab.
func (q *sendQueue) leaveSlab() {
	if q.slab != nil && q.slab.records == 0 {
		q.slab.free()
	}
	q.slab = nil
}

// free forgets a record of the queue, and frees its slab if it was the last record there.
func (q *sendQueue) free(r *pending) {
	q.bytes -= r.bytes()
	r.slab.records--
	if r.slab.records == 0 && r.slab != q.slab {
		r.slab.free()
	}
	*r = pending{} // the array must not keep it
}
