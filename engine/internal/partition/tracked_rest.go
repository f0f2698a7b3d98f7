package partition

import (
	"container/heap"

	"narad/engine/ledger"
	"narad/engine/private"
	"narad/env"
)

// A ledger that only waits is put to rest: the loops of tracked_tasks.go skip it until its
// partition is used again, or its alarm rings. While all ledgers rest, the loops sleep. Alarms are
// on the monotonic clock, like the ledgers' due times, so a step of the wall clock moves neither.

// leaseWatch is how long before a lease expires its ledger stops resting. The timer then runs, and
// notices a stall that is to blame for the expiry (RTY-08). It also keeps every short offer in the
// rounds, where [Shared.HasOffers] looks for it.
const leaseWatch = private.DeliveryTimeout

// rest is what the timer knows of a resting ledger. trackers.mu guards it.
type rest struct {
	until  env.Instant
	demand ledger.Demand
	share  ledger.Share
	place  int // in trackers.sleepers, counted from 1; 0 if it is not there
}

// sleepers is a heap of resting trackers, by the time of their alarms. It leaves out those that
// have neither an alarm nor a use for memory.
type sleepers []*tracker

func (h sleepers) Len() int           { return len(h) }
func (h sleepers) Less(i, j int) bool { return h[i].rest.until < h[j].rest.until }

func (h sleepers) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].rest.place, h[j].rest.place = i+1, j+1
}

func (h *sleepers) Push(t any) {
	*h = append(*h, t.(*tracker))
	t.(*tracker).rest.place = len(*h)
}

func (h *sleepers) Pop() any {
	last := len(*h) - 1
	t := (*h)[last]
	(*h)[last], *h, t.rest.place = nil, (*h)[:last], 0
	return t
}

func (h *sleepers) remove(t *tracker) {
	if t.rest.place > 0 {
		heap.Remove(h, t.rest.place-1)
	}
}

// nextAlarm returns env.Forever if there is none.
func (h sleepers) nextAlarm() env.Instant {
	if len(h) == 0 {
		return env.Forever
	}
	return h[0].rest.until
}

// restIfQuiet lets the ledger rest if neither loop can find work in it for now. share is the one
// that it has. It requires p.queue.mu.
func (t *tracker) restIfQuiet(share ledger.Share) {
	p, q, s := t.p, t.p.queue, &t.p.shared.trackers
	failing := t.journalRetry.failing.Load() || t.spillRetry.failing.Load() ||
		t.forwardRetry.failing.Load()
	unfinished := failing || t.unsynced || t.needsWrite() || t.cleanupAt != env.Forever
	if q.tracker != t || unfinished {
		return
	}
	hw := p.highWatermark()
	until := t.ledger.QuietUntil(hw)
	if expiry := q.table.NextExpiry(); expiry != env.Forever {
		until = min(until, expiry.Add(-leaseWatch))
	}
	if until <= p.shared.env.Now().Add(timerInterval) {
		return
	}

	demand := t.ledger.Demand()
	needsNothing := until == env.Forever && demand.Waiting == 0 && demand.Due == 0
	if needsNothing {
		// It is left out when memory is divided, so it resumes with the share of a new ledger.
		t.ledger.SetShare(s.firstShare())
	}
	s.mu.Lock()
	if q.resting.CompareAndSwap(nil, t) && !needsNothing {
		t.rest = rest{until: until, demand: demand, share: share}
		heap.Push(&s.sleepers, t)
	}
	s.mu.Unlock()
	// Commits and retention do not take q.mu. One may have changed the log and called rouse just
	// before resting was set, and the ledger would then rest with work to do.
	if p.highWatermark() != hw || t.expiredBelow() > 0 {
		q.rouse()
	}
}

func (t *tracker) isResting() bool { return t.p.queue.resting.Load() == t }

// rouse makes the loops visit q's ledger again, if it is resting. Any code that may give a ledger
// work must call it. It does not block, and may be called with or without q.mu.
func (q *queueState) rouse() {
	t := q.resting.Load()
	if t == nil {
		return
	}
	s := &t.p.shared.trackers
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rouse(t)
}

// rouse requires s.mu.
func (s *trackers) rouse(t *tracker) {
	s.sleepers.remove(t)
	if t.p.queue.resting.CompareAndSwap(t, nil) {
		s.enlist(t)
	}
}

// restingDemands returns the resting ledgers that memory must be set aside for, and their demands.
func (s *trackers) restingDemands() (resting []*tracker, demands []ledger.Demand) {
	s.mu.Lock()
	defer s.mu.Unlock()
	resting, demands = make([]*tracker, len(s.sleepers)), make([]ledger.Demand, len(s.sleepers))
	for i, t := range s.sleepers {
		resting[i], demands[i] = t, t.rest.demand
	}
	return resting, demands
}

// rouseSqueezed rouses those of some resting ledgers that must spill to fit their new shares.
func (s *trackers) rouseSqueezed(resting []*tracker, shares []ledger.Share) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, t := range resting {
		if shares[i].Squeezes(t.rest.demand, t.rest.share) {
			s.rouse(t)
		}
	}
}
