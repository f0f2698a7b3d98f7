package worker

import (
	"bytes"
	"io"
	"sync"
	"sync/atomic"
	"time"
)

// stopPatience is how long a log line may hold up a worker that is stopping.
const stopPatience = time.Second

// Output is a stream that the log shares with the commands. If nobody reads it, jobs wait. It is
// safe for concurrent use.
type Output struct {
	stopping chan struct{}
	blocked  atomic.Bool // a line has used up stopPatience, so no other waits

	mu      sync.Mutex
	to      io.Writer
	midLine bool
}

// NewOutput returns an Output that writes to w.
func NewOutput(w io.Writer) *Output { return &Output{to: w, stopping: make(chan struct{})} }

// BeginStop limits how long log lines wait, so that a blocked stream cannot keep the worker from
// settling its jobs and exiting. Call it at most once.
func (o *Output) BeginStop() { close(o.stopping) }

// Write passes p through unchanged.
func (o *Output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(p) > 0 {
		o.midLine = p[len(p)-1] != '\n'
	}
	return o.to.Write(p)
}

// Lines returns a writer for whole lines, which ignores errors. It first ends any line that a
// command has left open, so that the log can be parsed.
func (o *Output) Lines() io.Writer { return (*lineWriter)(o) }

type lineWriter Output

func (w *lineWriter) Write(p []byte) (int, error) {
	line, written := bytes.Clone(p), make(chan struct{})
	go func() {
		defer close(written)
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.midLine {
			line, w.midLine = append([]byte("\n"), line...), false
		}
		_, _ = w.to.Write(line)
	}()
	select {
	case <-written:
	case <-w.stopping:
		if !w.blocked.Load() && !waitAtMost(stopPatience, written) {
			w.blocked.Store(true)
		}
	}
	return len(p), nil
}
