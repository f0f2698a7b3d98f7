package age

import (
	"math"
	"slices"
)

// Shift corrects the commit times of a partition moved from a node with a different clock. It acts
// as a forward jump for that partition only.
type Shift struct {
	AtMs int64 `json:"at_ms"` // this node's wall clock when the partition arrived
	ByMs int64 `json:"by_ms"` // how far the commit times were behind that clock

	// A replicated record is accepted only some time after its commit time. For those from AtMs on,
	// that was at most LagMs later, and no later than LagAtMs.
	LagMs, LagAtMs int64 `json:"-"`
}

// Cutoff corrects a result of [Clock.Cutoff]. Timestamps from a clock that was ahead need no
// correction, since their records are just retained longer.
func (s Shift) Cutoff(cutoff int64) int64 {
	if cutoff >= s.AtMs || cutoff == math.MinInt64 {
		return cutoff
	}
	return cutoff - max(s.ByMs, 0)
}

// Local converts a commit time to this node's clock, erring on the late side.
func (s Shift) Local(committedMs int64) int64 {
	if committedMs >= s.AtMs {
		return max(committedMs, min(committedMs+s.LagMs, s.LagAtMs))
	}
	shifted := min(committedMs+s.ByMs, s.AtMs) // a moved record is no newer than its arrival
	return max(committedMs, shifted)
}

// Clone returns a deep copy of c.
func (c *Clock) Clone() *Clock {
	clone := *c
	clone.jumps = slices.Clone(c.jumps)
	return &clone
}

// Present returns the commit time that counts as "now" when computing the ages of a partition's
// records.
func (c *Clock) Present(retentionMs int64, s Shift) int64 {
	// The topic may be given any retention later, so assume the longest, which spans every jump.
	if retentionMs == 0 || retentionMs >= c.wallMs {
		retentionMs = c.wallMs - 1
	}
	return s.Cutoff(c.Cutoff(retentionMs)) + retentionMs
}
