package partition

import (
	"narad/engine/age"
	"narad/engine/event"
	"narad/internal/metastore"
)

// deliveryStopped reports whether the topic is paused or fanout-only, so that no lease may be
// granted. It requires q.mu and an open table.
//
// A pause first stores the new settings, and then takes every partition's q.mu in ApplySettings. So
// once it returns, no reservation that saw the old settings is still running. The settings are
// those of the table's holder and not of the caller's partition, because a consume that began
// before a purge can reach the next incarnation's table (LOG-19).
func (q *queueState) deliveryStopped() bool {
	t := q.holder.topic.Settings()
	return t.DeliveryPaused || t.FanoutOnly
}

// withholds reports whether an operator has chosen to keep messages waiting that can expire, by
// pausing their topic or by limiting its concurrency or rate.
func withholds(t *metastore.Topic) bool {
	return (t.DeliveryPaused || t.Throttles()) && t.ExpiryMs() > 0
}

// warnIfExpiring reports a paused or limited partition whose oldest unsettled message is in the
// last quarter of its retention and will then expire (PAU-05). Only the retention task calls it.
func (p *Partition) warnIfExpiring(ages *age.Clock, retentionMs int64) {
	expiring := false
	settings := p.topic.Settings()
	if withholds(settings) && p.Here() {
		var known bool
		expiring, known = p.hasUnsettledBefore(ages.Cutoff(retentionMs - retentionMs/4))
		if !known {
			return // the next round tries again
		}
	}
	warned := p.expiring.Swap(expiring)
	if expiring && !warned {
		p.shared.emit(event.PausedExpiring{Key: p.key, RetentionMs: retentionMs, Limited: !settings.DeliveryPaused})
	}
}

// hasUnsettledBefore reports whether messages await delivery and the oldest unsettled one was
// committed before cutoff.
func (p *Partition) hasUnsettledBefore(cutoff int64) (found, known bool) {
	err := p.LoadStats()
	v := p.View()
	if err != nil || !v.LogKnown || !v.ConsumerKnown {
		return false, false
	}
	cutoff = v.Shift.Cutoff(cutoff)
	head := max(v.Committed+1, v.Oldest)
	if v.Lag() == 0 || head >= v.HighWatermark || v.FirstMs >= cutoff {
		return false, true
	}
	ms, known := p.loadHead(head)
	return ms < cutoff, known
}

// loadHead returns the commit time of head, the lowest unsettled offset, or 0 if its record is
// unreadable. It caches the time, so that an idle partition is opened only once.
func (p *Partition) loadHead(head int64) (ms int64, ok bool) {
	if ms, ok := p.headAt(head); ok {
		return ms, true
	}
	if !p.queue.openMu.TryLock() {
		return 0, false // another task is using the partition
	}
	defer p.queue.openMu.Unlock()

	log, _, err := p.opened()
	if log == nil && err == nil {
		since := p.shared.env.Now()
		if log, err = p.openLogLocked(); err == nil {
			defer p.closeUnused(log, since)
		}
	}
	if err != nil {
		return 0, false
	}
	if rec, err := log.View(head); err == nil {
		ms = rec.CommittedMs
	}

	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	p.cached.head, p.cached.headMs = head, ms
	return ms, true
}
