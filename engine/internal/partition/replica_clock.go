package partition

import (
	"errors"
	"io/fs"
	"time"

	"narad/engine/age"
	"narad/engine/internal/entry"
	"narad/engine/routing"
	"narad/engine/topicdir"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/statefile"
	"narad/segment"
)

// Commit times, and the time in a ledger's journal, are readings of the leader's wall clock. The
// next leader's clock may differ by hours. If it used those readings as they are, delays would end
// and messages would expire too early (R6).
//
// The skew cannot be measured at the failover, because the old leader may be gone by then. So
// whenever a replica applies an entry with a reading, it notes how far its own clock is ahead of
// the leader's, and keeps that in a file. The replica's own clock may step later, so the file also
// has what is needed to detect such a step.

const (
	clockFile statefile.Kind = "NARADCLK"
	// clockSlackMs is the largest change in a skew that is ignored, to avoid rewriting the file.
	// Conversions add it, so that they still err on the late side.
	clockSlackMs = 100
	// commitMarginMs bounds the time from a record's commit time, which the leader assigns when it
	// proposes the record, until the group accepted the record. It is a bound because a leader
	// steps down once it has been without a majority for that long.
	commitMarginMs = 2000
	// skewNoiseMs is the largest change in the measured skew from another member that network
	// latency can explain.
	skewNoiseMs = 1000
)

// leaderClocks is the content of the clock file. If there is no file, the clocks are assumed to
// agree.
type leaderClocks struct {
	Journal skew `json:"journal"`
	Records skew `json:"records"` // for the newest record
	// SlowestMs is the largest skew that any record has had. It is kept because the node that
	// stamped that record may have left the group, so that its clock can no longer be measured.
	SlowestMs int64 `json:"slowest_ms"`
	// Own is the state of this node's clock for which the skews hold.
	Own ownClock `json:"own"`
}

// ownClock compares this node's wall clock with its monotonic clock and with the other members'
// wall clocks. The difference between two such values reveals a step of the wall clock.
type ownClock struct {
	Started   env.Wall         `json:"started"`    // identifies the process
	SteppedMs int64            `json:"stepped_ms"` // see [Shared.steppedMs]
	AheadMs   map[string]int64 `json:"ahead_ms"`   // see [routing.Groups.Skews]
}

// steppedMs returns how far the wall clock has stepped forward since the engine started.
func (sh *Shared) steppedMs() int64 {
	// Read the monotonic clock first. If the task is descheduled in between, the step is
	// overestimated, which makes things late and not early.
	elapsed := sh.env.Now().Sub(sh.replicas.startedAt)
	return (time.Duration(sh.env.Wall()-sh.replicas.started) - elapsed).Milliseconds()
}

func (sh *Shared) ownClock() ownClock {
	c := ownClock{Started: sh.replicas.started, SteppedMs: sh.steppedMs()}
	if groups := sh.Groups(); groups != nil {
		c.AheadMs = groups.Skews()
	}
	return c
}

// stepSince returns how far the wall clock has stepped forward since an earlier state.
//
// Within one process, the monotonic clock shows the step. It does not span a restart, so there a
// step looks like downtime. The only evidence then is that this node's clock is further ahead of
// the other members' than it was. A backward step of another member's clock looks the same, but
// that mistake only makes things late.
func (c ownClock) stepSince(was ownClock) int64 {
	if c.Started == was.Started {
		return c.SteppedMs - was.SteppedMs
	}
	stepMs := c.SteppedMs
	for member, ahead := range c.AheadMs { // order-free: a maximum
		if before, known := was.AheadMs[member]; known && ahead-before > c.SteppedMs+skewNoiseMs {
			stepMs = max(stepMs, ahead-before)
		}
	}
	return stepMs
}

// followOwnClock corrects the stored skews for any step of this node's clock since they were noted.
// It must be called before each use of them, and requires openMu.
func (r *replica) followOwnClock(s *appliedState) {
	sh, c := r.p.shared, &s.clocks
	if c.Own.Started == sh.replicas.started && isSlack(sh.steppedMs()-c.Own.SteppedMs) {
		return
	}
	now := sh.ownClock()
	if c.Own.Started == 0 { // nothing has been noted
		c.Own = now
	}
	stepMs := now.stepSince(c.Own)
	if isSlack(stepMs) && len(now.AheadMs) == 0 {
		return // a step could still show once another member has been heard from
	}
	c.Journal.AheadMs += stepMs
	c.Records.AheadMs += stepMs
	c.SlowestMs = max(c.SlowestMs+stepMs, 0)
	c.Own = now
	if !isSlack(stepMs) {
		s.noteClocks()
	}
}

// saveClockStep corrects the clock files of all the group's partitions if this node's clock has
// stepped. That cannot wait for their next use: if the other members' clocks have made the same
// step, a later process has no way to detect it.
func (g *replicaGroup) saveClockStep() {
	steppedMs := g.shared.steppedMs()
	if stepMs := steppedMs - g.steppedMs; max(stepMs, -stepMs) <= skewNoiseMs {
		return
	}
	g.steppedMs = steppedMs
	_ = g.eachOn(diskTasks, func(r *replica) error { // the next use of a partition tries again
		_, s, err := r.open()
		if err != nil {
			return err
		}
		r.followOwnClock(s)
		return r.save()
	})
}

func isSlack(ms int64) bool { return max(ms, -ms) <= clockSlackMs }

// skew says that this node's wall clock was at most AheadMs ahead of the leader's in a term.
type skew struct {
	Term    uint64 `json:"term"`
	AheadMs int64  `json:"ahead_ms"`
}

// observe updates s for a reading of the leader's clock, and reports whether s has changed. ageMs
// is how old the reading appears by this node's clock.
func (s *skew) observe(from routing.Clock, ageMs int64) bool {
	ahead := from.AheadMs
	switch sameTerm := from.Term != 0 && from.Term == s.Term; {
	case sameTerm && from.Measured:
		ahead = max(ahead, s.AheadMs) // the leader may have set its clock since the reading
	case sameTerm:
		ahead = s.AheadMs
	}
	ahead = min(ahead, ageMs) // the reading was taken in the past, so its age bounds the skew
	if from.Term == s.Term && isSlack(ahead-s.AheadMs) {
		return false
	}
	*s = skew{from.Term, ahead}
	return true
}

// noteClock observes the reading in an entry, if it has one. It requires openMu.
func (r *replica) noteClock(s *appliedState, x entry.Entry, from routing.Clock) {
	r.followOwnClock(s)
	ageMs := r.p.shared.env.Wall().UnixMilli() - x.StampMs
	changed := false
	switch x.Kind {
	case entry.Checkpoint, entry.Batch:
		changed = s.clocks.Journal.observe(from, ageMs)
	case entry.Records:
		// If the skew was not measured against the leader that stamped the record, it is only a
		// bound for the current members. That leader may have had a slower clock and been replaced,
		// and retention would then remove its records early. So discard the bound. observe falls
		// back on the record's apparent age, which is always a bound, if a loose one.
		if !from.Measured {
			from.AheadMs = routing.UnknownClock.AheadMs
		}
		// A commit time can be ahead of the leader's own clock, because it never decreases.
		from.AheadMs = max(from.AheadMs, 0)
		changed = s.clocks.Records.observe(from, max(ageMs, 0))
		s.clocks.SlowestMs = max(s.clocks.SlowestMs, s.clocks.Records.AheadMs)
	}
	if changed {
		s.clocks.Own = r.p.shared.ownClock()
		s.noteClocks()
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

// inheritedShift returns the conversion for the commit times of the records that exist when a
// tenure begins. A commit time does not say which leader assigned it, so the conversion assumes the
// slowest clock of any present or former member.
func (t *tenure) inheritedShift(c leaderClocks) age.Shift {
	return age.Shift{AtMs: t.beganMs, ByMs: max(t.term.AheadMs(), c.SlowestMs) + commitMarginMs}
}

// restartDelays makes the delays of records that are being applied count from now. A delay must not
// start before the producer gets its response, but the commit time was assigned earlier, before the
// record was replicated (RTY-05).
func (r *replica) restartDelays(records []segment.Record) {
	for i := range records {
		if records[i].Fields.DelayMs() == 0 {
			continue
		}
		p := r.p
		nowMs := p.shared.env.Wall().UnixMilli()
		p.queue.mu.Lock()
		defer p.queue.mu.Unlock()
		p.shift.LagAtMs, p.shift.LagMs = nowMs, max(p.shift.LagMs, nowMs-records[i].CommittedMs)
		return
	}
}

// localWallMs converts the wall clock reading in a journal, which may be an earlier leader's, to
// this node's clock. The result is capped at the start of the tenure. If it could lie in the
// future, the time that an idle partition spends closed would not count towards its delays.
func (r *replica) localWallMs(ms int64) int64 {
	t := r.tenure.Load()
	if t == nil || ms != t.inheritedMs {
		return ms // this node's own
	}
	// The ledger may be opened long after the tenure began, and the clock may have stepped since.
	stepMs := r.p.shared.steppedMs() - t.steppedMs
	return min(ms+t.aheadMs+clockSlackMs, t.beganMs) + stepMs
}
