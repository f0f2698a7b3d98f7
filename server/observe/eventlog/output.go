package eventlog

import (
	"bytes"
	"io"
	"sync"
	"sync/atomic"
	"time"
)

// maxOutput bounds the buffered log output in bytes.
const maxOutput = 1 << 20

// Output forwards log lines to a reader that may be slow, hung or gone. Write never blocks or
// fails: a goroutine does the writing, and lines that overflow the buffer are dropped and counted.
type Output struct {
	to      io.Writer
	report  func(to io.Writer, lines uint64)
	dropped atomic.Uint64

	mu      sync.Mutex // guards the fields below
	changed sync.Cond  // wakes run
	waiting []byte     // lines that run has not taken yet
	closed  bool
	done    chan struct{} // closed when run returns
}

// NewOutput returns an Output that writes to to. When writes succeed again after a loss, it calls
// report with the number of dropped lines.
func NewOutput(to io.Writer, report func(to io.Writer, lines uint64)) *Output {
	o := &Output{to: to, report: report, done: make(chan struct{})}
	o.changed.L = &o.mu
	go o.run()
	return o
}

// Write accepts whole lines. It does not retain p and never returns an error.
func (o *Output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.closed || len(o.waiting)+len(p) > maxOutput {
		o.dropped.Add(linesOf(p))
		return len(p), nil
	}
	o.waiting = append(o.waiting, p...)
	o.changed.Signal()
	return len(p), nil
}

// Dropped returns the number of lines dropped so far.
func (o *Output) Dropped() uint64 { return o.dropped.Load() }

// Close waits up to timeout for the buffered lines to be written. Later lines are dropped.
func (o *Output) Close(timeout time.Duration) {
	o.mu.Lock()
	o.closed = true
	o.changed.Signal()
	o.mu.Unlock()
	select {
	case <-o.done:
	case <-time.After(timeout):
	}
}

// run writes the buffered lines. It alternates between two buffers, so that Write can fill one
// while the other is being written.
func (o *Output) run() {
	defer close(o.done)
	var reported uint64
	var spare []byte
	for {
		lines, more := o.next(spare)
		if !more {
			return
		}
		// Keep going after an error: a new reader may attach.
		if n, err := o.to.Write(lines); err != nil {
			o.dropped.Add(linesOf(lines[n:]))
		} else if dropped := o.dropped.Load(); dropped > reported {
			o.report(o.to, dropped-reported)
			reported = dropped
		}
		spare = lines[:0]
	}
}

// next waits for lines and returns them. Later lines go into spare. It returns false after Close.
func (o *Output) next(spare []byte) (lines []byte, more bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for len(o.waiting) == 0 {
		if o.closed {
			return nil, false
		}
		o.changed.Wait()
	}
	lines = o.waiting
	o.waiting = spare
	return lines, true
}

func linesOf(p []byte) uint64 { return uint64(bytes.Count(p, []byte{'\n'})) }
