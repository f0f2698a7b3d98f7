package skew

import "narad/engine/age"

// CommitMarginMs bounds the time from a record's commit time, which the leader assigns when it
// proposes the record, until the group accepted the record. It is a bound because a leader steps
// down once it has been without a majority for that long.
const CommitMarginMs = 2000

// Conversion converts the readings that a leader has inherited. It is immutable.
type Conversion struct {
	clock     *Clock
	beganMs   int64 // this node's wall clock when it began to lead
	steppedMs int64 // likewise
	aheadMs   int64 // of the clock behind the journal
	slowestMs int64
}

// Conversion returns the conversion for a node that begins to lead now.
func (b *Bounds) Conversion(c *Clock) Conversion {
	return Conversion{
		clock: c, beganMs: c.env.Wall().UnixMilli(), steppedMs: c.steppedMs(),
		aheadMs: b.Journal.AheadMs, slowestMs: b.SlowestMs,
	}
}

// Records returns the shift for the commit times of the inherited records. membersMs is how far
// this node's clock may be ahead of any current member's. A commit time does not say which leader
// assigned it, so the shift assumes the slowest clock of any present or former member.
func (v Conversion) Records(membersMs int64) age.Shift {
	return age.Shift{AtMs: v.beganMs, ByMs: max(membersMs, v.slowestMs) + CommitMarginMs}
}

// Journal converts the reading in the inherited journal. The result is capped at the time when this
// node began to lead. If it could lie in the future, the time that an idle partition spends closed
// would not count towards its delays.
func (v Conversion) Journal(ms int64) int64 {
	// The ledger may be opened long after that, and the clock may have stepped since.
	stepMs := v.clock.steppedMs() - v.steppedMs
	return min(ms+v.aheadMs+slackMs, v.beganMs) + stepMs
}
