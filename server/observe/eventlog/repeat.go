package eventlog

import (
	"fmt"
	"log/slog"
	"slices"
	"time"
)

// Within one window, the same text may be logged repeatEach times per partition and repeatAll times
// in total.
const (
	repeatWindow = time.Minute
	repeatEach   = 3
	repeatAll    = 100
)

// line is a log line that has not been written yet.
type line struct {
	level slog.Level
	text  string
	attrs []any
}

// subject is the key by which lines are rate-limited: the text, plus the topic and partition if
// they are the first two attributes.
type subject struct{ text, partition string }

// repeats rate-limits log lines, so that a disk that fails for hours does not fill another with its
// log. It counts suppressed lines and logs the count at the end of the window. It is not safe for
// concurrent use.
type repeats struct {
	windows    map[subject]*repeated
	onSuppress func(lines int64)
}

// repeated counts the lines of one subject in its window.
type repeated struct {
	since               time.Time
	written, suppressed int
	last                line // the last suppressed line
}

func newRepeats(onSuppress func(lines int64)) repeats {
	if onSuppress == nil {
		onSuppress = func(int64) {}
	}
	return repeats{windows: map[subject]*repeated{}, onSuppress: onSuppress}
}

// write writes a line, or counts it.
func (r *repeats) write(now time.Time, x line, out func(line)) {
	all := r.at(now, subject{x.text, ""}, out)

	// A line without a partition is counted only by its text. To bound the memory, so is every line
	// while the map is full.
	one := all
	if partition := partitionOf(x.attrs); partition != "" && len(r.windows) < eventQueue {
		one = r.at(now, subject{x.text, partition}, out)
	}

	if one.written >= repeatEach || all.written >= repeatAll {
		r.suppress(one, x)
		return
	}
	if one != all {
		all.written++
	}
	one.written++
	out(x)
}

// writeOnce is like write, but allows one line per window for all partitions together.
func (r *repeats) writeOnce(now time.Time, x line, out func(line)) {
	c := r.at(now, subject{x.text, "*"}, out)
	if c.written > 0 {
		r.suppress(c, x)
		return
	}
	c.written++
	out(x)
}

func (r *repeats) suppress(c *repeated, x line) {
	c.suppressed++
	c.last = x
	r.onSuppress(1)
}

// at returns a subject's counts, starting a new window if the last one has ended.
func (r *repeats) at(now time.Time, s subject, out func(line)) *repeated {
	c := r.windows[s]
	if c != nil && now.Sub(c.since) < repeatWindow {
		return c
	}
	if c != nil {
		c.summarize(out)
	}
	c = &repeated{since: now}
	r.windows[s] = c
	return c
}

// summarize logs the number of suppressed lines.
func (c *repeated) summarize(out func(line)) {
	if c.suppressed > 0 {
		attrs := append(slices.Clip(c.last.attrs), "repeated", c.suppressed)
		out(line{c.last.level, c.last.text, attrs})
	}
}

// sweep closes expired windows.
func (r *repeats) sweep(now time.Time, out func(line)) {
	for s, c := range r.windows {
		if now.Sub(c.since) >= repeatWindow {
			c.summarize(out)
			delete(r.windows, s)
		}
	}
}

// flush closes all windows.
func (r *repeats) flush(out func(line)) {
	for _, c := range r.windows {
		c.summarize(out)
	}
	clear(r.windows)
}

// partitionOf returns "topic/partition" if attrs begin as partitionAttrs makes them, or else "".
func partitionOf(attrs []any) string {
	if len(attrs) < 4 || attrs[0] != "topic" || attrs[2] != "partition" {
		return ""
	}
	return fmt.Sprint(attrs[1], "/", attrs[3])
}
