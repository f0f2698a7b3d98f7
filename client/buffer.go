package client

import "sync"

// buffer is reusable memory for encoding requests. Garbage of the size of every payload would make
// the collector the client's largest cost.
type buffer struct{ bytes []byte }

var buffers = sync.Pool{New: func() any { return new(buffer) }}

// newBuffer returns an empty buffer.
func newBuffer() *buffer { return buffers.Get().(*buffer) }

// free recycles b. Its bytes must not be used afterwards.
func (b *buffer) free() {
	b.bytes = b.bytes[:0]
	buffers.Put(b)
}
