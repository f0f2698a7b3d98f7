package age

import (
	"math"
	"slices"
)

// Shift corrects the commit times of a partition that has come from a node with another clock. It
// is a jump forward that concerns this partition alone.
type Shift struct {
	AtMs int64 `json:"at_ms"` // the wall clock of this node when the partition came
	ByMs int64 `json:"by_ms"` // how far the commit times were behind that clock
}

// Cutoff corrects a result of [Clock.Cutoff]. Times from a clock that was ahead need no correction:
// their records only live longer.
func (s Shift) Cutoff(cutoff int64) int64 {
	if cutoff >= s.AtMs || cutoff == math.MinInt64 {
		return cutoff
	}
	return cutoff - max(s.ByMs, 0)
}

// Local returns a commit time on the clock of this node. In doubt it returns a later time.
func (s Shift) Local(committedMs int64) int64 {
	return max(committedMs, min(committedMs+s.ByMs, s.AtMs))
}

// Clone returns a copy for another task.
func (c *Clock) Clone() *Clock {
	clone := *c
	clone.jumps = slices.Clone(c.jumps)
	return &clone
}

// Present returns the commit time that counts as "now" for the ages of a partition's records.
func (c *Clock) Present(retentionMs int64, s Shift) int64 {
	if retentionMs == 0 || retentionMs >= c.wallMs { // it may get any retention later
		retentionMs = c.wallMs - 1
	}
	return s.Cutoff(c.Cutoff(retentionMs)) + retentionMs
}
