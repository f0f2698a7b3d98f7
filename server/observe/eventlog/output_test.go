package eventlog

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// gatedReader accepts lines only while the test allows it, and fails on demand.
type gatedReader struct {
	mu   sync.Mutex
	err  error
	text bytes.Buffer
	asks chan struct{} // signalled when a Write begins
}

func (r *gatedReader) Write(p []byte) (int, error) {
	select {
	case r.asks <- struct{}{}:
	default:
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err != nil {
		return 0, r.err
	}
	return r.text.Write(p)
}

func reportDropped(to io.Writer, lines uint64) { fmt.Fprintf(to, "dropped %d\n", lines) }

func TestOutputNeverWaitsForItsReader(t *testing.T) {
	r := &gatedReader{asks: make(chan struct{}, 1)}
	o := NewOutput(r, reportDropped)
	r.mu.Lock() // stall the reader
	o.Write([]byte("first\n"))
	<-r.asks
	line := strings.Repeat("x", 1023) + "\n"
	for range maxOutput/len(line) + 7 {
		n, err := o.Write([]byte(line))
		require.NoError(t, err)
		require.Len(t, line, n)
	}
	require.Equal(t, uint64(7), o.Dropped())
	r.mu.Unlock()
	o.Close(time.Minute)
	require.Equal(t, "first\ndropped 7\n"+strings.Repeat(line, maxOutput/len(line)), r.text.String())
}

func TestOutputEndsWithoutItsReader(t *testing.T) {
	r := &gatedReader{asks: make(chan struct{}, 1)}
	o := NewOutput(r, reportDropped)
	r.mu.Lock()
	defer r.mu.Unlock()
	o.Write([]byte("first\n"))
	o.Close(time.Millisecond) // must not block
	o.Write([]byte("late\n"))
	require.Equal(t, uint64(1), o.Dropped())
}

func TestOutputOutlivesItsReader(t *testing.T) {
	r := &gatedReader{asks: make(chan struct{}, 1), err: errors.New("broken pipe")}
	o := NewOutput(r, reportDropped)
	o.Write([]byte("one\ntwo\n"))
	<-r.asks
	require.Eventually(t, func() bool { return o.Dropped() == 2 }, time.Minute, time.Millisecond)
	r.mu.Lock()
	r.err = nil // a new reader attaches
	r.mu.Unlock()
	o.Write([]byte("three\n"))
	o.Close(time.Minute)
	require.Equal(t, "three\ndropped 2\n", r.text.String())
}
