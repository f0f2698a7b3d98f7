// Package age computes a lower bound on the age of stored messages despite wall clock jumps, so
// that retention never removes a message early. [Clock] tracks the jumps, [Mark] persists them
// across restarts, and [Shift] corrects for partitions moved from another node.
//
// This package is not a stable API.
package age

import (
	"math"
	"slices"

	"narad/env"
)

// Clock determines which commit times are older than a retention period. Records carry wall clock
// timestamps, and Clock detects jumps in that clock by comparing it with the monotonic one.
//
// After a forward jump, earlier records would look older than they are and be removed early
// (RET-03). Clock therefore records every jump of more than a second between readings, and
// subtracts it from the age of earlier records. A backward jump is safe: records look younger and
// timestamps never decrease, so they are just retained longer. It also cancels a preceding forward
// jump. Clock is not safe for concurrent use.
type Clock struct {
	seen   bool        // there has been a reading
	now    env.Instant // the last reading of the monotonic clock
	wallMs int64       // the last reading of the wall clock
	jumps  []wallJump  // forward, oldest first
}

// wallJump is a forward jump: timestamps below atMs came from a clock that was behind by byMs.
type wallJump struct{ atMs, byMs int64 }

const (
	jumpToleranceMs = 1000 // a smaller difference between the clocks is not a jump
	maxJumps        = 64   // see merge
)

// Observe records simultaneous readings of the monotonic and wall clocks.
func (c *Clock) Observe(now env.Instant, wallMs int64) {
	jumpedMs := (wallMs - c.wallMs) - now.Sub(c.now).Milliseconds()
	first := !c.seen
	c.setReadings(now, wallMs)
	switch {
	case first:
		// There is nothing to compare with.
	case jumpedMs > jumpToleranceMs:
		// The jump happened somewhere between the two readings, so only timestamps from wallMs on
		// are certain to follow it.
		c.jumps = append(c.jumps, wallJump{atMs: wallMs, byMs: jumpedMs})
		c.merge()
	case jumpedMs < -jumpToleranceMs:
		c.cancelJumps(-jumpedMs)
	}
}

func (c *Clock) setReadings(now env.Instant, wallMs int64) {
	c.seen = true
	c.now = now
	c.wallMs = wallMs
}

// merge combines two adjacent jumps when there are too many. Records written between the two then
// look younger than they are, so it picks the pair that minimizes that error.
func (c *Clock) merge() {
	if len(c.jumps) <= maxJumps {
		return
	}
	best, least := 0, math.Inf(1)
	for i, j := range c.jumps[:len(c.jumps)-1] {
		// The error is the jump's size, for each millisecond of records that it newly applies to.
		cost := float64(j.byMs) * float64(c.jumps[i+1].atMs-j.atMs+1)
		if cost < least {
			best, least = i, cost
		}
	}
	c.jumps[best+1].byMs += c.jumps[best].byMs
	c.jumps = slices.Delete(c.jumps, best, best+1)
}

// cancelJumps offsets forward jumps, newest first, against a backward jump of ms.
func (c *Clock) cancelJumps(ms int64) {
	for n := len(c.jumps); n > 0 && ms > 0; n-- {
		j := &c.jumps[n-1]
		d := min(ms, j.byMs)
		j.byMs -= d
		ms -= d
		if j.byMs > 0 {
			break
		}
		c.jumps = c.jumps[:n-1]
	}
}

// Cutoff returns the commit time before which every record is older than the retention.
func (c *Clock) Cutoff(retentionMs int64) int64 {
	if retentionMs >= c.wallMs {
		return math.MinInt64 // nothing can be that old
	}

	// Each jump that the retention period spans is time that never passed, and moves the cutoff
	// further back.
	cutoff := c.wallMs - retentionMs
	for i := len(c.jumps) - 1; i >= 0 && cutoff < c.jumps[i].atMs; i-- {
		cutoff -= c.jumps[i].byMs
	}
	return cutoff
}
