package partition

import (
	"time"

	"narad/engine/internal/task"
	"narad/engine/ledger"
	"narad/env"
)

// timerInterval bounds how late a waiting consumer gets a message that has become due.
const timerInterval = 100 * time.Millisecond

// ledgerTimer is the task that expires the ledgers' leases, notices due messages, wakes the pump
// and requests refills, spills and forwards. It does no I/O, so a round that comes late shows that
// the whole process has stalled.
type ledgerTimer struct {
	trackers *trackers
	loop     *env.Loop
	stalls   task.StallDetector
}

func (m *ledgerTimer) round() env.Instant {
	s := m.trackers
	m.stalls.Beat(s.shared.env.Now())
	if s.dedupResized.Swap(false) {
		s.shareDedup()
	}
	awake, next := s.nextRound(s.shared.env.Now())
	if len(awake) > 0 {
		shares := m.shareEntries(awake)
		for i, t := range awake {
			t.tick(shares[i])
		}
	}
	return next
}

// shareEntries divides [Options.LedgerEntries] among the ledgers by their demand, and returns the
// shares of those that are awake. The others still have the demand that they went to rest with.
func (m *ledgerTimer) shareEntries(awake []*tracker) []ledger.Share {
	resting, demands := m.trackers.restingDemands()
	for _, t := range awake {
		t.p.queue.mu.Lock()
		d := t.ledger.Demand()
		t.p.queue.mu.Unlock()
		d.SpillFails = t.spillRetry.failing.Load()
		demands = append(demands, d)
	}
	shares := ledger.Divide(demands, m.trackers.shared.opts.LedgerEntries)
	m.trackers.rouseSqueezed(resting, shares)
	return shares[len(resting):]
}

// expiredBelow returns the log's oldest offset if retention has removed open messages, and
// otherwise 0. It requires p.queue.mu.
func (t *tracker) expiredBelow() int64 {
	if log := t.p.log; log != nil {
		if oldest := log.Oldest(); oldest > t.ledger.Frontier()+1 {
			return oldest
		}
	}
	return 0
}

// tick gives a ledger its share of the memory and requests the work that is due. onLedger expires
// its leases along the way.
func (t *tracker) tick(share ledger.Share) {
	p := t.p
	var jumpTo int64
	var wake, refill, spill, forward, cleanup bool
	t.onLedger(func(l *ledger.Ledger) {
		l.SetShare(share)
		cleanup = t.cleanupDue()
		hw := p.highWatermark()
		jumpTo = t.expiredBelow()
		if !p.halted() {
			_, wake = l.NextRefill(hw, false)
			_, refill = l.NextRefill(hw, true)
			spill = l.NeedsSpill()
			forward = len(l.Dying(1)) > 0
		}
	})

	if jumpTo > 0 {
		p.jump(jumpTo)
	}
	if wake && p.RefusedNow() == nil {
		p.wake()
	}
	if refill {
		t.refillJob.Request()
	}
	if cleanup {
		t.checkpointJob.Request()
	}
	// Also request a job that has been failing, even without work for it. Only a run of the job
	// clears its failing state.
	if spill || t.spillRetry.failing.Load() {
		t.spillJob.Request()
	}
	if forward || t.forwardRetry.failing.Load() {
		t.forwardJob.Request()
	}

	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	t.restIfQuiet(share)
}
