package partition

import (
	"slices"
	"time"

	"narad/engine/private"
	"narad/env"
	"narad/segment"
)

// The tombstone of an idempotent message keeps the message's key and ID for deduplication, and
// those take many times the space of the rest of it. Compaction drops them once no duplicate can
// refer to the message any more. It finds that out with a flush (reclaim_dedup.go), just as the
// reclaimer does before it removes a segment (RCL-05).

// idRelease works out which of a partition's tombstones no longer need their IDs. It survives the
// closing of an idle log, because that may well happen before a deduplication window has ended.
type idRelease struct {
	below     int64  // the offsets below this are released
	flush     *flush // in progress, or nil
	committed uint64 // see hasCaughtUp

	// The window, epoch and log that the fields above are valid for; see advance.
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

// hasCaughtUp reports whether a replica has applied everything that its group had committed when
// the window ended. Each replica detects duplicates itself, so one that lags still needs the
// originals.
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
