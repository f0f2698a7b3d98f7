package partition

import (
	"slices"
	"time"

	"narad/engine/private"
	"narad/env"
	"narad/segment"
)

// The tombstone of an idempotent message keeps its key and ID, which take many times the space of
// the rest. Compaction drops them once a flush has released them, as the reclaimer would remove
// their segment if no open message were before it (RCL-05).

// idRelease finds out which tombstones of a partition no repeat can need. It outlasts the closing
// of an idle log, which may well happen within a window.
type idRelease struct {
	below     int64  // the offsets below this are released
	flush     *flush // in progress, or nil
	committed uint64 // see hasCaughtUp

	// What the fields above are based on.
	windowMs int64
	epoch    uint64
	end      int64 // the high watermark
}

// advance takes the release one step further. It returns when the next step is due, or env.Forever
// if that takes a change to the partition.
func (r *idRelease) advance(p *Partition, s settledState, round *compactRound) env.Instant {
	sh, topic := p.shared, p.key.Topic
	state, end := sh.meta.State(), s.log.HighWatermark()
	windowMs, _ := dedupReach(state, topic)
	epoch := r.epoch
	if p.replica == nil { // a partition can return from another owner with other records
		epoch = uint64(state.Placement(topic).Of(p.index).Epoch)
	}
	if windowMs > r.windowMs || epoch != r.epoch || end < r.end {
		*r = idRelease{}
	}
	r.windowMs, r.epoch, r.end = windowMs, epoch, end

	now := sh.env.Now()
	if r.flush == nil {
		waits := func(u segment.Usage) bool { return u.KeptIDs && u.End > r.below }
		if !slices.ContainsFunc(s.log.Usage(), waits) {
			return env.Forever
		}
		r.flush, r.committed = &flush{below: end, began: now}, 0
	}

	f := r.flush
	examined := min(max(s.acks.Committed+1, s.end.Mark), s.copied(p, state))
	switch windowEnd := f.began.Add(time.Duration(windowMs) * time.Millisecond); {
	case now <= windowEnd:
		return windowEnd
	case f.stage == flushParent && !r.hasCaughtUp(p):
		return now
	case f.stage == flushLog && examined < f.end:
		return env.Forever
	}
	senders, pin := round.survey()
	if pin.By != "" && (pin.By != private.PinNode || senders.hasSenders(topic)) {
		return now.Add(reclaimBackoff)
	}
	if f.advance(topic, senders, windowMs, s.log, examined) {
		r.below, r.flush = f.below, nil
	}
	return now
}

// hasCaughtUp reports whether a replica has applied what its group had committed at the end of the
// window. Each replica reaches its own verdicts, so one that lags still needs the originals.
func (r *idRelease) hasCaughtUp(p *Partition) bool {
	if p.replica == nil {
		return true
	}
	groups, g := p.shared.Groups(), p.replica.group.Load()
	if groups == nil || g == nil {
		return false
	}
	applied, committed := groups.Progress(g.number)
	if r.committed == 0 {
		r.committed = committed
	}
	return r.committed > 0 && applied >= r.committed
}
