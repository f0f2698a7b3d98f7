package plainhttp

import (
	"math/bits"
	"sync"
)

// This file keeps byte slices for later use, so that requests do not allocate them.

// Freed buffers are kept in classes, by powers of two from 1 KiB to Largest.
const (
	minBits = 10
	maxBits = 20

	// MaxPooledBuffer is the size of the largest buffer in bytes. The garbage collector gets larger
	// ones.
	MaxPooledBuffer = 1 << maxBits
)

var pools [maxBits - minBits + 1]sync.Pool

// GetBuffer returns an empty buffer with room for at least size bytes, which must not exceed
// [MaxPooledBuffer]. The caller must [PutBuffer] it.
func GetBuffer(size int64) *[]byte {
	class := max(bits.Len64(uint64(max(size, 1)-1)), minBits)
	b, ok := pools[class-minBits].Get().(*[]byte)
	if !ok {
		b = new([]byte)
		*b = make([]byte, 0, 1<<class)
	}
	return b
}

// PutBuffer takes a buffer back. Nobody may use it afterwards.
func PutBuffer(b *[]byte) {
	class := bits.Len(uint(cap(*b) - 1))
	pools[class-minBits].Put(b)
}
