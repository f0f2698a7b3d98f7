package skew

import (
	"time"

	"narad/env"
)

const (
	// slackMs is the largest change in a skew that is ignored, to avoid rewriting a file.
	// Conversions add it, so that they still err on the late side.
	slackMs = 100
	// noiseMs is the largest change in the measured skew from another member that network latency
	// can explain.
	noiseMs = 1000
)

func isSlack(ms int64) bool { return max(ms, -ms) <= slackMs }

// Clock detects the steps of this node's wall clock. It is safe for concurrent use.
type Clock struct {
	env       *env.Env
	started   env.Wall
	startedAt env.Instant
	ahead     func() map[string]int64
}

// NewClock returns the clock of a node that is starting. ahead returns how far the wall clock is
// ahead of each other member's, in milliseconds, as far as that is known.
func NewClock(e *env.Env, ahead func() map[string]int64) *Clock {
	return &Clock{env: e, started: e.Wall(), startedAt: e.Now(), ahead: ahead}
}

// steppedMs returns how far the wall clock has stepped forward since the node started.
func (c *Clock) steppedMs() int64 {
	// Read the monotonic clock first. If the task is descheduled in between, the step is
	// overestimated, which makes things late and not early.
	elapsed := c.env.Now().Sub(c.startedAt)
	return (time.Duration(c.env.Wall()-c.started) - elapsed).Milliseconds()
}

// StepWatch reports each large step of a clock once. The zero value has seen none.
type StepWatch struct{ steppedMs int64 }

// Stepped reports whether c has stepped by more than a second since Stepped last returned true.
func (w *StepWatch) Stepped(c *Clock) bool {
	steppedMs := c.steppedMs()
	if stepMs := steppedMs - w.steppedMs; max(stepMs, -stepMs) <= noiseMs {
		return false
	}
	w.steppedMs = steppedMs
	return true
}

// Reference compares this node's wall clock with its monotonic clock and with the other members'
// wall clocks. The difference between two references reveals a step of the wall clock.
type Reference struct {
	Started   env.Wall         `json:"started"`    // identifies the process
	SteppedMs int64            `json:"stepped_ms"` // since then
	AheadMs   map[string]int64 `json:"ahead_ms"`   // by member
}

// Reference returns the current reference.
func (c *Clock) Reference() Reference {
	return Reference{Started: c.started, SteppedMs: c.steppedMs(), AheadMs: c.ahead()}
}

// stepSince returns how far the wall clock has stepped forward since an earlier reference.
//
// Within one process, the monotonic clock shows the step. It does not span a restart, so there a
// step looks like downtime. The only evidence then is that this node's clock is further ahead of
// the other members' than it was. A backward step of another member's clock looks the same, but
// that mistake only makes things late.
func (r Reference) stepSince(was Reference) int64 {
	if r.Started == was.Started {
		return r.SteppedMs - was.SteppedMs
	}
	stepMs := r.SteppedMs
	for member, ahead := range r.AheadMs { // order-free: a maximum
		if before, known := was.AheadMs[member]; known && ahead-before > r.SteppedMs+noiseMs {
			stepMs = max(stepMs, ahead-before)
		}
	}
	return stepMs
}
