package partition

import (
	"time"

	"narad/engine/event"
	"narad/env"
	"narad/inflight"
)

// SweepInterval is the time between sweeps. If a consumer dies, its message becomes available at
// most this long after the lease expires, even if there are no calls (INF-20, INF-21).
const SweepInterval = time.Second

// Sweep releases expired leases. It does no I/O.
func (p *Partition) Sweep() {
	if p.queue.resting.Load() != nil {
		return
	}
	effect, _ := p.onTable(func(table *inflight.Table) inflight.Effect {
		p.warnIfCapped(table)
		// In a tracked topic the sweep also looks after the ledger, so it runs without leases too.
		if table.Leases() == 0 && !p.tracked() {
			return 0
		}
		return p.sweepLocked(p.shared.env.Now())
	})
	p.act(effect)
}

// cappedFor is the number of consecutive sweeps that must find a partition at its acked-ahead limit
// before that is reported. Fast consumers touch the limit without being held up by it.
const cappedFor = 2

// warnIfCapped reports a partition whose acked-ahead limit keeps messages from being delivered. It
// requires p.queue.mu.
func (p *Partition) warnIfCapped(table *inflight.Table) {
	first := table.Committed() + 1
	handedOut := int64(table.AckedAhead() + table.Skipped() + table.Leases())
	if !table.AheadCapped() || p.log == nil || p.log.HighWatermark()-first <= handedOut {
		p.cappedSweeps = 0
		return
	}
	if p.cappedSweeps == cappedFor {
		return
	}
	p.cappedSweeps++
	if p.cappedSweeps == cappedFor {
		p.shared.emit(event.AheadCapped{Key: p.key, Offset: first, AckedAhead: table.AckedAhead()})
	}
}

// sweepLocked releases expired leases. Every operation that grants a lease or checks a handle
// starts with it (INF-20). It also attaches a ledger if the topic has become tracked. It requires
// p.queue.mu and an open lease table.
func (p *Partition) sweepLocked(now env.Instant) inflight.Effect {
	p.queue.trackIfDue()
	p.queue.holder.startEndings()
	stalled := false
	if t := p.queue.tracker; t != nil {
		p.queue.rouse()
		stalled = p.shared.trackers.timer.stalls.IsRecent(now)
		t.ledger.SetStalled(stalled)
	}
	n, effect := p.queue.table.Expire(now)
	if n > 0 && p.shared.listening() {
		p.shared.emit(event.LeasesExpired{Key: p.key, Count: n, At: now, Stalled: stalled})
	}
	return effect
}
