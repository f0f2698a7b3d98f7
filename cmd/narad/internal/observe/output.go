package observe

import (
	"bytes"
	"io"
	"sync"
	"sync/atomic"
	"time"
)

// outputMax bounds the log lines that wait for the reader of the log, in bytes.
const outputMax = 1 << 20

// Output passes log lines to a reader that may be slow, hang or be gone. Write never waits and
// never fails. A goroutine writes the lines. Lines that the reader does not take in time are
// dropped and counted.
type Output struct {
	to      io.Writer
	report  func(to io.Writer, lines uint64)
	dropped atomic.Uint64

	mu      sync.Mutex // guards the fields below
	changed sync.Cond
	waiting []byte
	closed  bool
	done    chan struct{}
}

// NewOutput returns an output that writes to to. When the reader takes lines again after a loss,
// report writes a line with the number of dropped ones.
func NewOutput(to io.Writer, report func(to io.Writer, lines uint64)) *Output {
	o := &Output{to: to, report: report, done: make(chan struct{})}
	o.changed.L = &o.mu
	go o.run()
	return o
}

// Write takes whole lines. It does not keep p, and always returns a nil error.
func (o *Output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.closed || len(o.waiting)+len(p) > outputMax {
		o.dropped.Add(linesOf(p))
		return len(p), nil
	}
	o.waiting = append(o.waiting, p...)
	o.changed.Signal()
	return len(p), nil
}

// Dropped returns how many lines were dropped so far.
func (o *Output) Dropped() uint64 { return o.dropped.Load() }

// Close waits until the queued lines are written, but at most for patience. Later lines are
// dropped.
func (o *Output) Close(patience time.Duration) {
	o.mu.Lock()
	o.closed = true
	o.changed.Signal()
	o.mu.Unlock()
	select {
	case <-o.done:
	case <-time.After(patience):
	}
}

func (o *Output) run() {
	defer close(o.done)
	var said uint64
	for spare := []byte(nil); ; {
		lines, more := o.next(spare)
		if !more {
			return
		}
		// this reader is gone, but another one may come
		if n, err := o.to.Write(lines); err != nil {
			o.dropped.Add(linesOf(lines[n:]))
		} else if dropped := o.dropped.Load(); dropped > said {
			o.report(o.to, dropped-said)
			said = dropped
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
	lines, o.waiting = o.waiting, spare
	return lines, true
}

func linesOf(p []byte) uint64 { return uint64(bytes.Count(p, []byte{'\n'})) }
