package engine

import (
	"time"

	"narad/engine/event"
	"narad/env"
	"narad/inflight"
)

// sweepInterval is the time between sweeps. If a consumer dies, its message becomes available at
// most this long after the lease expires, even if there are no calls (INF-20, INF-21).
const sweepInterval = time.Second

// idleChecks is how many times in each Options.IdleAfter the sweeper has idle partitions closed.
const idleChecks = 8

// startSweeper starts the task that releases expired leases and wakes the idle closer.
func (e *core) startSweeper() {
	idleRound := e.env.Now()
	next := idleRound.Add(sweepInterval)
	e.sweeper.Start("lease sweeper", func() env.Instant {
		if e.env.Now() < next {
			return next
		}
		e.sweep()
		if idleRound < next {
			idleRound = next.Add(e.opts.IdleAfter / idleChecks)
			e.closer.Wake()
		}
		// After a stall, skip the missed rounds.
		next = max(next, e.env.Now()).Add(sweepInterval)
		return next
	})
}

// sweep does the work that no request triggers: it expires leases, retries refused partitions,
// drops stale waiters and queue states, and wakes the reclaimer.
func (e *core) sweep() {
	reclaim := false
	for _, t := range e.allTopics() {
		reclaim = reclaim || t.settings.Load().DeleteAcked
		for _, part := range t.partitions() {
			part.sweep()
		}
		t.retryRefused()
		t.waiting.Sweep()
	}
	e.queueStates.sweep()
	if reclaim {
		e.wakeReclaimer()
	}
}

func (p *partition) sweep() {
	if p.queue.resting.Load() != nil {
		return
	}
	effect, _ := p.onTable(func(table *inflight.Table) inflight.Effect {
		p.warnIfCapped(table)
		// In a tracked topic the sweep also looks after the ledger, so it runs without leases too.
		if table.Leases() == 0 && !p.tracked() {
			return 0
		}
		return p.sweepLocked(p.topic.engine.env.Now())
	})
	p.act(effect)
}

// cappedFor is the number of consecutive sweeps that must find a partition at its acked-ahead limit
// before that is reported. Fast consumers touch the limit without being held up by it.
const cappedFor = 2

// warnIfCapped reports a partition whose acked-ahead limit keeps messages from being delivered. It
// requires p.queue.mu.
func (p *partition) warnIfCapped(table *inflight.Table) {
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
		p.topic.engine.emit(event.AheadCapped{Key: p.key, Offset: first, AckedAhead: table.AckedAhead()})
	}
}

// sweepLocked releases expired leases. Every lease table operation starts with it (INF-20). It
// requires p.queue.mu and an open lease table.
func (p *partition) sweepLocked(now env.Instant) inflight.Effect {
	p.queue.trackIfDue()
	stalled := false
	if t := p.queue.tracker; t != nil {
		p.queue.rouse()
		stalled = p.topic.engine.trackers.stalls.isRecent(now)
		t.ledger.SetStalled(stalled)
	}
	n, effect := p.queue.table.Expire(now)
	if n > 0 && p.topic.engine.listening() {
		p.topic.engine.emit(event.LeasesExpired{Key: p.key, Count: n, At: now, Stalled: stalled})
	}
	return effect
}
