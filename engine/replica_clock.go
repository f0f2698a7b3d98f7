package engine

import (
	"errors"
	"io/fs"

	"narad/env/vfs"
	"narad/internal/age"
	"narad/internal/routing"
	"narad/internal/statefile"
	"narad/internal/topicdir"
	"narad/segment"
)

// Commit times and the time in a journal are readings of a leader's wall clock, which may be hours
// from its successor's. A replica therefore notes how far its own clock is ahead whenever it
// applies a reading, and keeps that in a file. By the time that it leads, the node that took the
// reading may be gone (R6).

const (
	clockFile statefile.Kind = "NARADCLK"
	// clockSlackMs is the change in a skew that is not worth a write. Conversions add it.
	clockSlackMs = 100
	// commitMarginMs is how long after its commit time an inherited record is taken to have been
	// accepted. A leader that is without a majority for that long steps down.
	commitMarginMs = 2000
)

// leaderClocks is the content of the file. Without one, the clocks are taken to agree.
type leaderClocks struct {
	Journal skew `json:"journal"`
	Records skew `json:"records"` // for the newest record
	// SlowestMs is the largest skew of any record. The clock that stamped it may no longer exist.
	SlowestMs int64 `json:"slowest_ms"`
}

// skew says that this node's wall clock was at most AheadMs ahead of the leader's in a term.
type skew struct {
	Term    uint64 `json:"term"`
	AheadMs int64  `json:"ahead_ms"`
}

// observe notes a reading that looks ageMs old, and reports whether that has changed s.
func (s *skew) observe(from routing.Clock, ageMs int64) bool {
	ahead := from.AheadMs
	switch sameTerm := from.Term != 0 && from.Term == s.Term; {
	case sameTerm && from.Measured:
		ahead = max(ahead, s.AheadMs) // the leader may have set its clock since the reading
	case sameTerm:
		ahead = s.AheadMs
	}
	ahead = min(ahead, ageMs) // no reading is from the future
	if from.Term == s.Term && max(ahead-s.AheadMs, s.AheadMs-ahead) <= clockSlackMs {
		return false
	}
	*s = skew{from.Term, ahead}
	return true
}

// noteClock observes the reading in an entry, if it has one. It requires the fence.
func (r *replica) noteClock(s *appliedState, x entry, from routing.Clock) {
	ageMs := r.p.topic.engine.env.Wall().UnixMilli() - x.stampMs
	changed := false
	switch x.kind {
	case entryCheckpoint, entryBatch:
		changed = s.clocks.Journal.observe(from, ageMs)
	case entryRecords:
		// A bound for today's members misses a slow clock that was replaced, and retention would
		// then remove records early. Their age is always a bound, if only a loose one.
		if !from.Measured {
			from.AheadMs = routing.UnknownClock.AheadMs
		}
		// A commit time can be ahead of the leader's own clock, because it never decreases.
		from.AheadMs = max(from.AheadMs, 0)
		changed = s.clocks.Records.observe(from, max(ageMs, 0))
		s.clocks.SlowestMs = max(s.clocks.SlowestMs, s.clocks.Records.AheadMs)
	}
	if changed {
		s.clocksChanged, s.unsaved = true, true
	}
}

func (r *replica) loadClocks(dir vfs.Dir, s *appliedState) error {
	err := clockFile.Read(dir, topicdir.LeaderClockName, &s.clocks)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, statefile.ErrDamaged):
		return r.damaged(errors.New(topicdir.LeaderClockName + " is corrupt"))
	}
	return err
}

// inheritedShift converts the commit times that a tenure begins with. Older records may be from any
// member.
func (t *tenure) inheritedShift(c leaderClocks) age.Shift {
	return age.Shift{AtMs: t.beganMs, ByMs: max(t.term.AheadMs(), c.SlowestMs) + commitMarginMs}
}

// restartDelays makes the delays of records that are being applied count from now. Their commit
// time is from before their replication, and so before their producer's response (RTY-05).
func (r *replica) restartDelays(records []segment.Record) {
	for i := range records {
		if records[i].Fields.DelayMs() == 0 {
			continue
		}
		p := r.p
		nowMs := p.topic.engine.env.Wall().UnixMilli()
		p.queue.mu.Lock()
		defer p.queue.mu.Unlock()
		p.shift.LagAtMs, p.shift.LagMs = nowMs, max(p.shift.LagMs, nowMs-records[i].CommittedMs)
		return
	}
}

// localWallMs converts the wall clock reading in a journal, which may be another node's. The result
// is never in the future, or no time would pass for a partition that is closed while idle.
func (r *replica) localWallMs(ms int64) int64 {
	t := r.tenure.Load()
	if t == nil || ms != t.inheritedMs {
		return ms // this node's own
	}
	return min(ms+t.aheadMs+clockSlackMs, t.beganMs)
}
