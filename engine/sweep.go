package engine

import (
	"time"

	"narad/engine/event"
	"narad/env"
	"narad/inflight"
)

// sweepEvery is the time between two sweeps. If a consumer dies, its message is available again at
// most this long after the lease ended, without any call (INF-20, INF-21).
const sweepEvery = time.Second

// startSweeper starts the task that releases expired leases and finds idle partitions.
func (e *Engine) startSweeper() {
	idleRound := e.env.Now()
	next := idleRound.Add(sweepEvery)
	e.sweeper.Start("lease sweeper", func() env.Instant {
		if e.env.Now() < next {
			return next
		}
		e.sweep()
		if idleRound < next {
			idleRound = next.Add(e.opts.IdleAfter / 8)
			e.closer.Wake()
		}
		// a process that was stalled does not catch up on missed rounds
		next = max(next, e.env.Now()).Add(sweepEvery)
		return next
	})
}

func (e *Engine) sweep() {
	for _, t := range e.allTopics() {
		for _, part := range t.partitions() {
			part.sweep()
		}
		t.retryRefused()
		t.waiting.Sweep()
	}
	e.queueStates.sweep()
}

func (p *partition) sweep() {
	effect, _ := p.onTable(func(table *inflight.Table) inflight.Effect {
		if table.Leases() == 0 {
			return 0
		}
		return p.sweepLocked(p.topic.engine.env.Now())
	})
	p.act(effect)
}

// sweepLocked releases the expired leases. Every operation on the lease table begins with it
// (INF-20). It needs p.queue.mu and a lease table.
func (p *partition) sweepLocked(now env.Instant) inflight.Effect {
	n, effect := p.queue.table.Expire(now)
	if n > 0 && p.topic.engine.listening() {
		p.topic.engine.emit(event.LeasesExpired{Key: p.key, Count: n, At: now})
	}
	return effect
}
