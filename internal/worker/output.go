package worker

import (
	"io"
	"sync"
)

// Output is a stream that the log shares with the commands. It is safe for concurrent use.
type Output struct {
	mu      sync.Mutex
	to      io.Writer
	midLine bool
}

// NewOutput returns an Output that writes to w.
func NewOutput(w io.Writer) *Output { return &Output{to: w} }

// Write passes p through unchanged.
func (o *Output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(p) > 0 {
		o.midLine = p[len(p)-1] != '\n'
	}
	return o.to.Write(p)
}

// Lines returns a writer for whole lines. It first ends any line that a command has left open, so
// that the log can be parsed.
func (o *Output) Lines() io.Writer { return (*lineWriter)(o) }

type lineWriter Output

func (w *lineWriter) Write(line []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.midLine {
		_, _ = io.WriteString(w.to, "\n") // the next write would fail too
		w.midLine = false
	}
	return w.to.Write(line)
}

// tail keeps the last maxDetail bytes that were written to it. It is safe for concurrent use.
type tail struct {
	mu   sync.Mutex
	last []byte
}

func (t *tail) Write(p []byte) (int, error) {
	end := func(b []byte) []byte { return b[max(len(b)-maxDetail, 0):] }
	t.mu.Lock()
	defer t.mu.Unlock()
	t.last = end(append(t.last, end(p)...))
	return len(p), nil
}

func (t *tail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return string(t.last)
}
