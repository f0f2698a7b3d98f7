package main

import (
	"fmt"
	"os"
	"time"

	"github.com/schollz/progressbar/v3"
	"golang.org/x/term"
)

// logInterval is the time between progress lines when standard error is not a terminal.
const logInterval = 15 * time.Second

// progress reports to standard error: a bar on a terminal, and an occasional plain line otherwise.
// A nil progress reports nothing.
type progress struct {
	bar      *progressbar.ProgressBar // nil without a terminal
	total    int
	unit     string
	isTimed  bool // total is a time limit, which the last piece of work may overrun
	lastLine time.Time
}

func newProgress(total int, unit string) *progress {
	p := &progress{total: total, unit: unit, lastLine: time.Now()}
	if total > 0 && term.IsTerminal(int(os.Stderr.Fd())) {
		p.bar = progressbar.NewOptions(total,
			progressbar.OptionSetWriter(os.Stderr),
			progressbar.OptionSetWidth(10),
			progressbar.OptionShowCount(),
			progressbar.OptionShowDescriptionAtLineEnd(),
			progressbar.OptionClearOnFinish(),
			progressbar.OptionThrottle(200*time.Millisecond))
	}
	return p
}

// newTimedProgress returns a progress whose units are the seconds of a time limit.
func newTimedProgress(limit time.Duration) *progress {
	p := newProgress(int(limit.Seconds()), "s")
	p.isTimed = true
	return p
}

// set records that done units are complete; the remaining arguments format a status text.
func (p *progress) set(done int, format string, args ...any) {
	switch {
	case p == nil:
	case p.bar != nil:
		p.bar.Describe(fmt.Sprintf(format, args...))
		p.bar.Set(min(done, p.total))
	case time.Since(p.lastLine) >= logInterval:
		p.lastLine = time.Now()
		fmt.Fprintf(os.Stderr, "%s, %s\n", p.count(done), fmt.Sprintf(format, args...))
	}
}

func (p *progress) count(done int) string {
	if p.isTimed {
		done = min(done, p.total)
	}
	return fmt.Sprintf("%d/%d %s", done, max(done, p.total), p.unit)
}

// clear erases the bar, so that other output starts on a clean line.
func (p *progress) clear() {
	if p != nil && p.bar != nil {
		p.bar.Clear()
	}
}
