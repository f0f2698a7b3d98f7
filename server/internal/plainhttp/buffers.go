package plainhttp

import (
	"math/bits"
	"sync"
)

// Buffers are pooled so that requests do not allocate them. The size classes are the powers of two
// from 1 KiB to MaxPooledBuffer.
const (
	minBits = 10
	maxBits = 20

	// MaxPooledBuffer is the size of the largest pooled buffer, in bytes.
	MaxPooledBuffer = 1 << maxBits
)

var pools [maxBits - minBits + 1]sync.Pool

// GetBuffer returns an empty buffer with a capacity of at least size bytes, which must not exceed
// [MaxPooledBuffer]. Release it with [PutBuffer].
func GetBuffer(size int64) *[]byte {
	// The class is the exponent of the smallest power of two that holds size bytes.
	class := max(bits.Len64(uint64(max(size, 1)-1)), minBits)
	b, ok := pools[class-minBits].Get().(*[]byte)
	if !ok {
		b = new([]byte)
		*b = make([]byte, 0, 1<<class)
	}
	return b
}

// PutBuffer returns a buffer to its pool. The caller must not use it afterwards.
func PutBuffer(b *[]byte) {
	class := bits.Len(uint(cap(*b) - 1))
	pools[class-minBits].Put(b)
}
