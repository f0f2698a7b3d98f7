// Package age knows how old a stored message is at least, whatever the wall clock has done.
// Retention asks it, so that no message is removed early.
package age

import (
	"math"
	"slices"

	"narad/env"
)

// Clock decides which commit times are older than a retention. Records have stamps of the wall
// clock, which may jump. The monotonic clock of the process does not jump.
//
// After a jump forward, everything stamped before it would look older than it is and be removed
// early (RET-03). So Clock notes each jump of more than a second between two rounds, and counts
// records that were stamped before the jump as younger by its length. A jump back needs no care.
// Records then look younger, and stamps never decrease, so records live longer by the length of the
// jump. A jump back that follows a jump forward cancels it. The file clock carries this knowledge
// over restarts (file.go). Only one task at a time may use a Clock.
type Clock struct {
	seen   bool
	now    env.Instant
	wallMs int64
	jumps  []wallJump // forward, oldest first
}

// wallJump is a jump forward: stamps below atMs come from a clock that was behind by byMs.
type wallJump struct{ atMs, byMs int64 }

const (
	jumpToleranceMs = 1000
	jumpsMax        = 64
)

// Observe takes a reading of both clocks, made at the same instant.
func (c *Clock) Observe(now env.Instant, wallMs int64) {
	jumped := wallMs - c.wallMs - now.Sub(c.now).Milliseconds()
	seen := c.seen
	c.seen, c.now, c.wallMs = true, now, wallMs
	switch {
	case !seen:
	case jumped > jumpToleranceMs:
		// The time of the jump is somewhere between the two readings. Stamps from wallMs on were
		// certainly made after it.
		c.jumps = append(c.jumps, wallJump{wallMs, jumped})
		c.merge()
	case jumped < -jumpToleranceMs:
		c.takeBack(-jumped)
	}
}

// merge joins two neighbouring jumps when there are too many. Records stamped between the two then
// look younger than they are. merge picks the pair for which that effect is smallest.
func (c *Clock) merge() {
	if len(c.jumps) <= jumpsMax {
		return
	}
	best, least := 0, math.Inf(1)
	for i, j := range c.jumps[:len(c.jumps)-1] {
		if harm := float64(j.byMs) * float64(c.jumps[i+1].atMs-j.atMs+1); harm < least {
			best, least = i, harm
		}
	}
	c.jumps[best+1].byMs += c.jumps[best].byMs
	c.jumps = slices.Delete(c.jumps, best, best+1)
}

// takeBack cancels jumps forward, the newest first, by a jump back.
func (c *Clock) takeBack(ms int64) {
	for n := len(c.jumps); n > 0 && ms > 0; n-- {
		j := &c.jumps[n-1]
		d := min(ms, j.byMs)
		j.byMs -= d
		ms -= d
		if j.byMs > 0 {
			return
		}
		c.jumps = c.jumps[:n-1]
	}
}

// Cutoff returns the commit time before which every record is older than the retention.
func (c *Clock) Cutoff(retentionMs int64) int64 {
	if retentionMs >= c.wallMs {
		return math.MinInt64
	}
	cutoff := c.wallMs - retentionMs
	for i := len(c.jumps) - 1; i >= 0 && cutoff < c.jumps[i].atMs; i-- {
		cutoff -= c.jumps[i].byMs
	}
	return cutoff
}
