package dispatch

import (
	"errors"
	"slices"

	"narad/env"
)

// errSilent is the reason for an outage that began with a call without an answer.
var errSilent = errors.New("the owner of the partition does not answer")

// call notes that a shipment begins to wait for dest, and returns the time.
func (d *Dispatcher) call(dest Destination, s *shipment) env.Instant {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := d.now()
	if s.queue != nil {
		s.queue.callee, s.queue.calledAt = dest, now
	}
	return now
}

// hasOverdueCall reports whether a call to a remote dest has been waiting for RerouteAfter. It
// needs d.mu.
func (d *Dispatcher) hasOverdueCall(dest Destination) bool {
	return dest.Reach() != Here && slices.ContainsFunc(d.inFlight, func(q *sendQueue) bool {
		return q.callee == dest && d.now() >= q.calledAt.Add(RerouteAfter)
	})
}

// findHung looks at the commits that have run for too long.
func (d *Dispatcher) findHung() {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := d.now()
	for _, q := range d.inFlight {
		if now < q.lookAt {
			continue
		}
		if !q.hung {
			d.takeSlot(q)
		}
		q.lookAt = d.overtake(q, now)
	}
}

// takeSlot takes its slot from a hung commit. The records that are queued behind it make room for
// those of other destinations. It needs d.mu.
func (d *Dispatcher) takeSlot(q *sendQueue) {
	d.change(q, func() {
		q.requeue(q.inFlight)
		q.hung = true
	})
	d.pacing.running--
	d.emit(DestinationHung{q.key, q.inFlight})
}

// overtake lets later records pass a call that another node has not answered for RerouteAfter. They
// get a new queue. The records in flight stay in the old one, because their answer can still come.
// overtake returns when to look at the call again. It needs d.mu.
func (d *Dispatcher) overtake(q *sendQueue, now env.Instant) env.Instant {
	if q.callee == nil || q.callee.Reach() == Here {
		return env.Forever // a slow disk of this node is no failure
	}
	if due := q.calledAt.Add(RerouteAfter); now < due {
		return due
	}
	d.noteFailure(q.callee.Address(), q.calledAt, errSilent)
	if q.passing || !d.isAway(q.callee) || d.choose(q.dest) == q.callee {
		return now.Add(commitHung)
	}
	d.unregister(q)
	q.overtaken, q.passing = true, true
	d.handOn(q)
	d.Wake()
	return env.Forever
}

// handOn moves all records of an overtaken queue that are not in flight to the present queue of its
// destination. It needs d.mu.
func (d *Dispatcher) handOn(q *sendQueue) {
	var seqs []uint64
	d.change(q, func() {
		q.requeue(q.inFlight)
		seqs, q.skipped = q.skipped, nil
	})
	if len(seqs) > 0 {
		present := d.queueFor(q.key, q.dest)
		d.change(present, func() { present.skipAll(seqs) })
	}
}
