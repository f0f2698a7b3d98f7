package engine

import (
	"narad/engine/internal/partition"
	"narad/env"
)

// idleChecks is how many times in each Options.IdleAfter the sweeper has idle partitions closed.
const idleChecks = 8

// startSweeper starts the task that releases expired leases and wakes the idle closer.
func (e *core) startSweeper() {
	idleRound := e.env.Now()
	next := idleRound.Add(partition.SweepInterval)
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
		next = max(next, e.env.Now()).Add(partition.SweepInterval)
		return next
	})
}

// sweep does the work that no request triggers: it expires leases, retries refused partitions,
// drops stale waiters and queue states, and wakes the reclaimer.
func (e *core) sweep() {
	reclaim := false
	for _, t := range e.allTopics() {
		reclaim = reclaim || t.settings.Load().DeleteAcked
		for _, part := range t.Partitions() {
			part.Sweep()
			reclaim = reclaim || part.HasKeptSegments()
		}
		t.retryRefused()
		t.waiting.Sweep()
	}
	e.shared.SweepQueueStates()
	if reclaim {
		e.reclaimer.Wake()
	}
}

// closeIdle closes the partitions that have been unused for Options.IdleAfter. It runs in its own
// task because the sweeper must not block on the disk.
func (e *core) closeIdle() env.Instant {
	since := e.env.Now().Add(-e.opts.IdleAfter)
	for _, t := range e.allTopics() {
		for _, p := range t.Partitions() {
			if e.closer.Stopped() {
				return env.Forever
			}
			p.TrimIfQuiet()
			if !t.waiting.Present() { // closing would wake the requests, which would reopen it
				p.CloseIfUnused(since)
			}
		}
	}
	return env.Forever
}

// trimPadding gives the padding of all logs back to a disk that is short of space.
func (e *core) trimPadding() {
	for _, t := range e.allTopics() {
		for _, p := range t.Partitions() {
			if e.gate.IsClosed() {
				return
			}
			p.TrimNow()
			if e.unclean {
				p.TrimClosed()
			}
		}
	}
}
