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
	awake, sleep := s.nextRound()
	if sleep {
		return env.Forever
	}
	shares := m.shareEntries(awake)
	for i, t := range awake {
		t.tick(shares[i])
	}
	return s.shared.env.Now().Add(timerInterval)
}

// shareEntries divides [Options.LedgerEntries] among the ledgers by their demand.
func (m *ledgerTimer) shareEntries(all []*tracker) []ledger.Share {
	demands := make([]ledger.Demand, len(all))
	for i, t := range all {
		t.p.queue.mu.Lock()
		demands[i] = t.ledger.Demand()
		t.p.queue.mu.Unlock()
		demands[i].SpillFails = t.spillRetry.failing.Load()
	}
	return ledger.Divide(demands, m.trackers.shared.opts.LedgerEntries)
}

// tick gives a ledger its share of the memory and requests the work that is due. onLedger expires
// its leases along the way.
func (t *tracker) tick(share ledger.Share) {
	p := t.p
	var jumpTo int64 // the log's oldest offset, if retention has removed open messages
	var wake, refill, spill, forward, cleanup bool
	t.onLedger(func(l *ledger.Ledger) {
		l.SetShare(share)
		cleanup = t.cleanupDue()
		hw := p.highWatermark()
		if p.log != nil {
			if oldest := p.log.Oldest(); oldest > l.Frontier()+1 {
				jumpTo = oldest
			}
		}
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
	t.restIfDone()
}
