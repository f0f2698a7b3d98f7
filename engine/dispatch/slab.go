package dispatch

import "sync"

// slab backs the keys and payloads of consecutive records in one queue. Records are committed in
// order, so a slab does not long outlive its first record.
type slab struct {
	buf     []byte
	records int // queued records that use it
}

// slabSize is the size of pooled slabs. Short queues get smaller slabs to limit waste, and a larger
// record gets a slab of its own.
const slabSize = 32 << 10

// slabs pools free slabs. No observable behaviour depends on which slab a queue gets.
var slabs = sync.Pool{New: func() any { return &slab{buf: make([]byte, 0, slabSize)} }}

// slabFor returns the next slab size for a queue that holds the given number of bytes.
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

// add copies b into the slab, which must have room for it. The result has no spare capacity, so
// appending to it cannot overwrite the next record.
func (s *slab) add(b []byte) []byte {
	begin := len(s.buf)
	s.buf = append(s.buf, b...)
	return s.buf[begin:len(s.buf):len(s.buf)]
}

// free returns the slab to the pool if it has the pooled size. No record may still use it.
func (s *slab) free() {
	if cap(s.buf) == slabSize {
		s.buf = s.buf[:0]
		slabs.Put(s)
	}
}

// copyIn copies a record into the queue's memory, because the WAL reader reuses its buffer.
func (q *sendQueue) copyIn(r *pending) {
	size := r.bytes()
	if q.slab == nil || cap(q.slab.buf)-len(q.slab.buf) < size {
		q.leaveSlab()
		q.slab = newSlab(max(size, slabFor(q.bytes)))
	}

	s := q.slab
	r.key = s.add(r.key)
	r.payload = s.add(r.payload)
	if len(r.fields) > 0 {
		r.fields = s.add(r.fields)
	}
	s.records++
	r.slab = s
}

// leaveSlab stops appending to the current slab.
func (q *sendQueue) leaveSlab() {
	if q.slab != nil && q.slab.records == 0 {
		q.slab.free()
	}
	q.slab = nil
}

// free releases a record, and its slab if no other record uses it.
func (q *sendQueue) free(r *pending) {
	q.bytes -= r.bytes()
	r.slab.records--
	if r.slab.records == 0 && r.slab != q.slab {
		r.slab.free()
	}
	*r = pending{} // drop the backing array's references
}
