package skew

import (
	"math"

	"narad/engine/routing"
	"narad/internal/statefile"
)

// File is the format in which a replica stores its [Bounds].
const File statefile.Kind = "NARADCLK"

// Bounds says how far this node's wall clock may be ahead of those of a partition's leaders. The
// zero value assumes that the clocks agree. The caller provides locking.
type Bounds struct {
	Journal Bound `json:"journal"`
	Records Bound `json:"records"` // for the newest record
	// SlowestMs is the largest skew that any record has had. It is kept because the node that
	// stamped that record may have left the group, so that its clock can no longer be measured.
	SlowestMs int64 `json:"slowest_ms"`
	// Own is the state of this node's clock for which the bounds hold.
	Own Reference `json:"own"`
}

// Follow corrects the bounds for any step of c since they were noted, and reports whether they must
// be stored again. It must be called before each use of them.
func (b *Bounds) Follow(c *Clock) (changed bool) {
	if b.Own.Started == c.started && isSlack(c.steppedMs()-b.Own.SteppedMs) {
		return false
	}
	own := c.Reference()
	if b.Own.Started == 0 { // nothing has been noted
		b.Own = own
	}
	stepMs := own.stepSince(b.Own)
	if isSlack(stepMs) && len(own.AheadMs) == 0 {
		return false // a step could still show once another member has been heard from
	}
	b.Journal.AheadMs += stepMs
	b.Records.AheadMs += stepMs
	b.SlowestMs = max(b.SlowestMs+stepMs, 0)
	b.Own = own
	return !isSlack(stepMs)
}

// NoteJournal notes the reading in a change of the ledger's journal, which appears ageMs old by c.
// It reports whether the bounds must be stored again.
func (b *Bounds) NoteJournal(c *Clock, leader routing.Clock, ageMs int64) (changed bool) {
	if changed = b.Journal.observe(leader, ageMs); changed {
		b.Own = c.Reference()
	}
	return changed
}

// NoteRecords is like NoteJournal for the commit time of records.
func (b *Bounds) NoteRecords(c *Clock, leader routing.Clock, ageMs int64) (changed bool) {
	// If the skew was not measured against the leader that stamped the record, it is only a bound
	// for the current members. That leader may have had a slower clock and been replaced, and
	// retention would then remove its records early. So discard the bound. observe falls back on
	// the record's apparent age, which is always a bound, if a loose one.
	if !leader.Measured {
		leader.AheadMs = routing.UnknownClock.AheadMs
	}
	// A commit time can be ahead of the leader's own clock, because it never decreases.
	leader.AheadMs = max(leader.AheadMs, 0)
	if changed = b.Records.observe(leader, max(ageMs, 0)); changed {
		b.Own = c.Reference()
	}
	b.SlowestMs = max(b.SlowestMs, b.Records.AheadMs)
	return changed
}

// JournalClockMs returns the least that the clock behind the journal shows when this node's shows
// nowMs.
func (b *Bounds) JournalClockMs(nowMs int64) int64 { return nowMs - b.Journal.AheadMs - slackMs }

// Bound says that this node's wall clock was at most AheadMs ahead of the leader's in a term.
type Bound struct {
	Term    uint64 `json:"term"`
	AheadMs int64  `json:"ahead_ms"`

	// cutMs is how far the age of the last reading has lowered AheadMs, if that could not be
	// measured. The age says nothing about the next reading: a replay may begin before a clock was
	// set back, with readings that seem to lie in the future.
	cutMs int64
}

// observe updates b for a reading of the leader's clock, and reports whether b has changed. ageMs
// is how old the reading appears by this node's clock.
func (b *Bound) observe(from routing.Clock, ageMs int64) bool {
	ahead := from.AheadMs
	switch sameTerm := from.Term != 0 && from.Term == b.Term; {
	case sameTerm && from.Measured:
		ahead = max(ahead, b.AheadMs) // the leader may have set its clock since the reading
	case sameTerm:
		ahead = b.AheadMs + b.cutMs
	}
	b.cutMs = 0
	if !from.Measured && ahead > ageMs {
		b.cutMs = min(ahead, math.MaxInt64/2) - ageMs // an unknown clock must not overflow
	}
	ahead = min(ahead, ageMs) // the reading was taken in the past, so its age bounds the skew
	if from.Term == b.Term && isSlack(ahead-b.AheadMs) {
		return false
	}
	b.Term, b.AheadMs = from.Term, ahead
	return true
}
