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

// Commit times and the time in a journal are readings of a leader's wall clock, which may be hours
// from its successor's. A replica therefore notes how far its own clock is ahead whenever it
// applies a reading, and keeps that in a file. By the time that it leads, the node that took the
// reading may be gone (R6). Its own clock may have stepped too, so the file also describes that.

const (
	clockFile statefile.Kind = "NARADCLK"
	// clockSlackMs is the change in a skew that is not worth a write. Conversions add it.
	clockSlackMs = 100
	// commitMarginMs is how long after its commit time an inherited record is taken to have been
	// accepted. A leader that is without a majority for that long steps down.
	commitMarginMs = 2000
	// skewNoiseMs is the change in the skew from another member that its frames' latency explains.
	skewNoiseMs = 1000
)

// leaderClocks is the content of the file. Without one, the clocks are taken to agree.
type leaderClocks struct {
	Journal skew `json:"journal"`
	Records skew `json:"records"` // for the newest record
	// SlowestMs is the largest skew of any record. The clock that stamped it may no longer exist.
	SlowestMs int64 `json:"slowest_ms"`
	// Own is the state of this node's clock for which the skews hold.
	Own ownClock `json:"own"`
}

// ownClock relates this node's wall clock to the clocks by which a step of it shows.
type ownClock struct {
	Started   env.Wall         `json:"started"`    // identifies the process
	SteppedMs int64            `json:"stepped_ms"` // see [Shared.steppedMs]
	AheadMs   map[string]int64 `json:"ahead_ms"`   // see [routing.Groups.Skews]
}

// steppedMs returns how far the wall clock has stepped forward since the engine started.
func (sh *Shared) steppedMs() int64 {
	elapsed := sh.env.Now().Sub(sh.replicas.startedAt) // first, so that a pause in between errs late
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
// Within a process the monotonic clock tells. It does not span a restart, where a step looks like
// downtime, except that the skews from the other members have changed. A step back by one of those
// looks the same, and then only makes things late.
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

// followOwnClock corrects the skews for any step of this node's clock since they were noted. It
// precedes each use of them, and requires openMu.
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
		return // only a member that it has yet to hear from could tell
	}
	c.Journal.AheadMs += stepMs
	c.Records.AheadMs += stepMs
	c.SlowestMs = max(c.SlowestMs+stepMs, 0)
	c.Own = now
	if !isSlack(stepMs) {
		s.noteClocks()
	}
}

// saveClockStep corrects the files of all partitions after a step of this node's clock. The next
// process could not see the step if the other members' clocks have made it too.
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
		nowMs := p.shared.env.Wall().UnixMilli()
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
	stepMs := r.p.shared.steppedMs() - t.steppedMs // the ledger may open much later
	return min(ms+t.aheadMs+clockSlackMs, t.beganMs) + stepMs
}
