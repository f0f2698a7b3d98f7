package volume

import (
	"bytes"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A cold start that reads a lot must be slow, and must hold up the writes too.
func TestReadsAndWritesShareTheCaps(t *testing.T) {
	const size = 125_000 // a millisecond's worth
	caps := &throttle{Model: Model{IOPS: 100}}
	img := &image{data: make([]byte, 2*size), began: time.Now()}
	img.throttle.Store(caps)

	written := bytes.Repeat([]byte{7}, size)
	_, errno := img.Write(t.Context(), nil, written, 1)
	require.Zero(t, errno)
	requestsBefore, bytesBefore := caps.requests, caps.bytes

	read := make([]byte, size)
	_, errno = img.Read(t.Context(), nil, read, 1)
	require.Zero(t, errno)
	require.Equal(t, written, read)
	require.GreaterOrEqual(t, caps.requests-requestsBefore, 10*time.Millisecond)
	require.GreaterOrEqual(t, caps.bytes-bytesBefore, time.Millisecond)
}
