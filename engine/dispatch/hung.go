package dispatch

import (
	"errors"
	"slices"

	"narad/env"
)

// A commit that does not return is handled in two steps. After commitHung it loses its slot, so
// that other destinations can commit (markHung). If it is waiting for another node, then after
// RerouteAfter the later records may go elsewhere without it (overtake). The call itself is never
// abandoned, because it may still store its records.

// errSilent is the cause of an outage that began with a call that got no response.
var errSilent = errors.New("the owner of the partition is not responding")

// noteCall records that a batch has started waiting for dest, and returns the current time.
func (d *Dispatcher) noteCall(dest Destination, s *commitBatch) env.Instant {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := d.now()
	if s.queue != nil {
		s.queue.callee, s.queue.calledAt = dest, now
	}
	return now
}

// noteReturn records that a batch's call has returned. The batch may go on to wait for the local
// disk, which must not count against the destination.
func (d *Dispatcher) noteReturn(s *commitBatch) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if s.queue != nil {
		s.queue.callee = nil
	}
}

// hasOverdueCall reports whether a call to a remote dest has been waiting for RerouteAfter. d.mu
// must be held.
func (d *Dispatcher) hasOverdueCall(dest Destination) bool {
	if dest.Reach() == Here {
		return false
	}
	return slices.ContainsFunc(d.inFlight, func(q *sendQueue) bool {
		return q.callee == dest && d.now() >= q.calledAt.Add(RerouteAfter)
	})
}

// findHung handles commits that have been running for too long.
func (d *Dispatcher) findHung() {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := d.now()
	for _, q := range d.inFlight {
		if now < q.checkAt {
			continue
		}
		if !q.hung {
			d.markHung(q)
		}
		q.checkAt = d.overtake(q, now)
	}
}

// markHung reclaims a hung commit's slot, and evicts the records queued after it to make room for
// other destinations. d.mu must be held.
func (d *Dispatcher) markHung(q *sendQueue) {
	d.change(q, func() {
		q.evictFrom(q.inFlight)
		q.hung = true
	})
	d.freeSlot(q)
	if q.callee != nil {
		q.hungAt = q.callee.Owner()
	}
	if q.hungAt != "" {
		d.hungAt[q.hungAt]++
	}
	d.emit(DestinationHung{q.key, q.inFlight})
	d.Wake() // this round has already read what fitted before
}

// endHang records that q's hung commit has returned. d.mu must be held.
func (d *Dispatcher) endHang(q *sendQueue) {
	if d.hungAt[q.hungAt] > 1 {
		d.hungAt[q.hungAt]--
	} else {
		delete(d.hungAt, q.hungAt)
	}
	q.hungAt = ""
}

// overtake lets later records bypass a remote call that has had no response for RerouteAfter, by
// giving them a new queue. The in-flight records stay in the old queue because the response may
// still arrive. It returns when to check the call again. d.mu must be held.
func (d *Dispatcher) overtake(q *sendQueue, now env.Instant) env.Instant {
	if q.callee == nil {
		return now.Add(commitHung) // it is waiting for the local disk, and may call a node next
	}
	if q.callee.Reach() == Here {
		return env.Forever // a slow local disk is not a failure
	}
	if due := q.calledAt.Add(RerouteAfter); now < due {
		return due
	}
	d.noteFailure(q.callee.Address(), q.calledAt, errSilent)
	if !d.mayOvertake(q) {
		return now.Add(commitHung)
	}

	d.unregister(q)
	q.overtaken = true
	q.transient = true
	d.handOff(q)
	d.Wake()
	return env.Forever
}

// mayOvertake reports whether a new queue would send q's later records somewhere other than the
// partition that is not responding. d.mu must be held.
func (d *Dispatcher) mayOvertake(q *sendQueue) bool {
	if q.transient {
		return false // already overtaken, or its topic is being deleted
	}
	return d.isUnavailable(q.callee) && d.choose(q.dest) != q.callee
}

// handOff moves an overtaken queue's records, except those in flight, to its destination's current
// queue. d.mu must be held.
func (d *Dispatcher) handOff(q *sendQueue) {
	if seqs := d.takeRecords(q); len(seqs) > 0 {
		current := d.queueFor(q.key, q.dest)
		d.change(current, func() { current.skipAll(seqs) })
	}
}

// takeRecords removes q's records, except those in flight, for another queue to reread. d.mu must
// be held.
func (d *Dispatcher) takeRecords(q *sendQueue) (seqs []uint64) {
	d.change(q, func() {
		q.evictFrom(q.inFlight)
		seqs = q.skipped
		q.skipped = nil
	})
	return seqs
}
