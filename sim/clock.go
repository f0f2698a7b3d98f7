package sim

import (
	"math"
	"math/bits"
	"time"

	"narad/env"
)

// clock runs at a constant rate from an anchor.
type clock struct {
	trueAnchor int64 // true time
	anchor     int64 // the reading at trueAnchor
	ppm        int64 // drift relative to true time, in parts per million
}

// read returns the reading at a true time that is not before the anchor, rounded down.
func (c *clock) read(now int64) int64 {
	d := now - c.trueAnchor
	if c.ppm == 0 {
		return c.anchor + d
	}
	return c.anchor + d + scale(d, c.ppm)
}

// when returns the first true time at which the clock shows at least reading. The time is
// d*1e6/(1e6+ppm) after the anchor, rounded up.
func (c *clock) when(reading int64) int64 {
	d := reading - c.anchor
	if c.ppm == 0 {
		return c.trueAnchor + d
	}
	// The product can exceed 64 bits.
	hi, lo := bits.Mul64(uint64(max(d, -d)), 1_000_000)
	q, rest := bits.Div64(hi, lo, uint64(1_000_000+c.ppm))
	if d < 0 {
		return c.trueAnchor - int64(q)
	}
	if rest > 0 {
		q++
	}
	return c.trueAnchor + int64(min(q, maxTrue))
}

// setRate changes the rate from now on.
func (c *clock) setRate(now, ppm int64) {
	c.anchor = c.read(now) // at the old rate, so that the reading does not jump
	c.trueAnchor = now
	c.ppm = ppm
}

// scale returns d*ppm/1e6 rounded down, without overflow.
func scale(d, ppm int64) int64 {
	const million = 1_000_000
	whole := d / million
	rest := d % million * ppm
	q := whole*ppm + rest/million
	if rest%million < 0 {
		q-- // Go's division rounds towards zero
	}
	return q
}

// maxTrue bounds the true times of deadlines: about 146 years.
const maxTrue = math.MaxInt64 / 2

// instant returns the reading of the process's monotonic clock at a true time.
func (p *Process) instant(now int64) env.Instant {
	if p.mono == nil {
		return env.Instant(now)
	}
	return env.Instant(p.mono.read(now) + p.origin)
}

// trueTime returns the first true time at which the process's monotonic clock shows at least i.
func (p *Process) trueTime(i env.Instant) int64 {
	if i > maxTrue {
		return maxTrue
	}
	if p.mono == nil {
		return int64(i)
	}
	return p.mono.when(int64(i) - p.origin)
}

// Instant returns the reading of the process's monotonic clock at the true time t. It is valid only
// for times since the last change of the machine's clock rate.
func (p *Process) Instant(t env.Instant) env.Instant { return p.instant(int64(t)) }

// TrueTime returns the first true time at which the process's monotonic clock shows i. It is valid
// only for times since the last change of the machine's clock rate.
func (p *Process) TrueTime(i env.Instant) env.Instant { return env.Instant(p.trueTime(i)) }

// Wall returns the machine's wall-clock time.
func (m *Machine) Wall() env.Wall { return env.Wall(m.w.epoch + m.wall.read(m.w.now)) }

// SetEpoch sets what the wall clocks show at true time 0. Call it before any task has read one.
func (w *World) SetEpoch(t time.Time) { w.epoch = t.UnixNano() }

// JumpWall moves the wall clock by d, which may be negative.
func (m *Machine) JumpWall(d time.Duration) {
	if m.w.isUnwinding() {
		return
	}
	m.wall.anchor += int64(d)
	m.w.stats.WallJumps++
	m.w.report(Incident{Kind: ClockStepped, Machine: m.name, For: d})
	if m.w.Logging() {
		m.w.Notef(FaultLine, "%s: wall clock jumps by %v", m.name, d)
	}
}

// SetRate makes the machine's clocks run ppm parts per million faster than true time from now on
// (slower if negative). The timers of parked tasks are rescheduled accordingly.
func (m *Machine) SetRate(ppm int) {
	w := m.w
	m.mono.setRate(w.now, int64(ppm))
	m.wall.setRate(w.now, int64(ppm))
	if w.Logging() {
		w.Logf("%s: clocks run at %+d ppm", m.name, ppm)
	}
	if m.process == nil {
		return
	}
	// Only deadlines are on the process's clock. A task without a waiter is in a file call, whose
	// latency is in true time.
	for t := m.process.tasks.first; t != nil; t = t.next {
		if t.state == stateParked && t.waiter != nil && t.until != env.Forever {
			w.timers.disarm(&t.timer)
			w.timers.arm(&t.timer, max(w.now, m.process.trueTime(t.until)))
		}
	}
}
