package partition

import (
	"time"

	"narad/engine/event"
	"narad/engine/private"
	"narad/env"
	"narad/inflight"
	"narad/internal/record"
	"narad/segment"
)

// Apply applies a valid action to a lease. The change is in memory when it returns; durability.go
// says how it reaches the disk.
//
// In a cluster Apply does not block, and neither does the report of a delivery. A node reports the
// messages of a response in turn, so one that waited for the disk would let the others expire.
func (p *Partition) Apply(h inflight.Handle, a private.Action) private.Result {
	if result := p.apply(h, a); result.Err != errLedgerClosed {
		return result
	}
	if p.shared.opts.Cluster != nil || a.Op == private.OpConfirm || a.Op == private.OpKeep {
		p.shared.trackers.want(p)
		return private.Result{Err: errLedgerClosed}
	}
	if err := p.resumeLeases(); err != nil {
		return private.Result{Err: err}
	}
	return p.apply(h, a)
}

func (p *Partition) apply(h inflight.Handle, a private.Action) private.Result {
	switch a.Op {
	case private.OpAck:
		return p.ack(h)
	case private.OpExtend:
		return p.extend(h, a.For)
	case private.OpConfirm, private.OpKeep:
		return private.Result{Err: p.confirm(h, a.Op)}
	case private.OpGiveBack:
		// Drop the result's wait for a save: no caller retries OpGiveBack, and its callers must not
		// block.
		return private.Result{Err: p.nack(h, a).Err}
	}
	return p.nack(h, a)
}

// ack settles the offset under the lock and notifies the committer after unlocking. The lease table
// may be dropped in between, which is safe because the committer reads the live state instead of
// taking it from the notification (INF-39, COM-37).
func (p *Partition) ack(h inflight.Handle) private.Result {
	sh := p.shared
	effect, res := p.onLeases(func(table *inflight.Table, now env.Instant) (ok bool, effect inflight.Effect) {
		ok, effect = table.Ack(now, h.Offset, h.Nonce)
		if sh.listening() || sh.opts.Counters != nil {
			p.emitAck(ok, h, effect, now)
		}
		return ok, effect
	})
	sh.env.Point("engine: acked, not reported")
	p.act(effect)
	return res
}

// emitAck reports the outcome of an ack. p.queue.mu must be held.
func (p *Partition) emitAck(ok bool, h inflight.Handle, effect inflight.Effect, now env.Instant) {
	sh := p.shared
	committing := effect.Dirties() && p.replica == nil
	switch {
	case !ok:
		sh.emit(event.HandleRefused{Key: p.key, Handle: h, At: now})
	case sh.opts.Counters != nil:
		sh.opts.Counters.Acked(p.key, now, committing)
	default:
		sh.emit(event.Acked{
			Key: p.key, Offset: h.Offset, Nonce: h.Nonce, Committed: p.queue.table.Committed(),
			At: now, Committing: committing,
		})
	}
}

// extend makes a lease expire d from now. For 0 it uses the length that the ledger has for the
// lease or, in a plain topic, the lease table's default.
func (p *Partition) extend(h inflight.Handle, d time.Duration) private.Result {
	sh := p.shared
	effect, res := p.onLeases(func(table *inflight.Table, now env.Instant) (ok bool, effect inflight.Effect) {
		t := p.queue.tracker
		hasLength := d != 0
		if t != nil && !hasLength {
			d = t.ledger.Visibility(h.Offset)
		}
		expiry, ok, effect := table.ExtendFor(now, h.Offset, h.Nonce, d)
		if ok && t != nil {
			t.ledger.Renew(h.Offset, expiry)
		}
		if ok && t != nil && hasLength {
			// An explicit duration comes only from a consumer, so the message has arrived. Confirm
			// it now: a short lease could expire before OpConfirm.
			p.confirmLocked(h)
		}
		switch {
		case !sh.listening():
		case ok:
			lease := inflight.Lease{Offset: h.Offset, Nonce: h.Nonce, Expiry: expiry}
			sh.emit(event.LeaseExtended{Key: p.key, Lease: lease, At: now})
		default:
			sh.emit(event.HandleRefused{Key: p.key, Handle: h, At: now})
		}
		return ok, effect
	})
	p.act(effect)
	return res
}

// nack ends a lease without settling its message.
func (p *Partition) nack(h inflight.Handle, a private.Action) private.Result {
	sh := p.shared
	effect, res := p.onLeases(func(table *inflight.Table, now env.Instant) (ok bool, effect inflight.Effect) {
		retry, cause := p.retryOf(h, a)
		if a.Op == private.OpGiveBack {
			ok, effect = table.Release(h.Offset, h.Nonce)
		} else {
			ok, effect = table.NackWith(now, h.Offset, h.Nonce, retry)
		}
		switch {
		case !sh.listening():
		case ok:
			sh.emit(event.LeaseEnded{Key: p.key, Offset: h.Offset, Nonce: h.Nonce, Cause: cause, At: now})
		default:
			sh.emit(event.HandleRefused{Key: p.key, Handle: h, At: now})
		}
		return ok, effect
	})
	p.act(effect)
	return res
}

// retryOf returns what an action that ends a lease asks of the ledger, and the cause to report. It
// requires p.queue.mu.
func (p *Partition) retryOf(h inflight.Handle, a private.Action) (inflight.Retry, event.Cause) {
	switch a.Op {
	case private.OpGiveBack, private.OpRequeue:
		return inflight.Retry{Requeue: true}, event.CauseUnsent
	case private.OpRelease:
		return inflight.Retry{Requeue: true}, event.CauseRelease
	case private.OpReleaseAfter:
		return inflight.Retry{Requeue: true, Delay: a.For}, event.CauseRelease
	case private.OpPlainNack:
		// A node that still takes the topic to be plain also uses this operation to return a
		// message that it could not deliver. So it is no failure if the lease began before the
		// topic was tracked; see OpPlainNack.
		if t := p.queue.tracker; t != nil && t.ledger.Adopted(h.Offset) {
			return inflight.Retry{Requeue: true}, event.CauseRelease
		}
	}
	failure := inflight.Retry{
		Delay:    a.For,
		HasDelay: a.Op == private.OpNackAfter,
		Reject:   a.Op == private.OpReject,
		Error:    record.ErrorText(a.Error),
		Crashed:  a.Crashed,
	}
	if t := p.queue.tracker; a.Crashed && t != nil && t.ledger.ForgivesCrash(h.Offset) {
		return failure, event.CauseRelease
	}
	return failure, event.CauseNack
}

// A lease table operation locks p.queue.mu, updates the table, emits its event, unlocks, and then
// acts on the effect of the update. onTable and onLeases implement the locked part, and their
// callers pass the effect to act. An operation that grants a lease or checks a handle releases the
// expired leases first: onLeases does that itself, and callers of onTable use sweepLocked.

// onTable runs change on the lease table, under its lock. found is false if there is no lease
// table, and so no lease (INF-42).
func (p *Partition) onTable(change func(*inflight.Table) inflight.Effect) (effect inflight.Effect, found bool) {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	if p.queue.table == nil {
		return 0, false
	}
	p.queue.rouse()
	effect = change(p.queue.table)
	p.queue.holder.countLeases()
	return effect | p.queue.promoted(), true
}

// onLeases is like onTable, for operations that take a lease's handle. It releases expired leases
// first, so that an expired handle can never settle a message (INF-14). change reports whether the
// handle was live. The caller must pass the effect to act even after an error, because leases may
// have been released.
func (p *Partition) onLeases(
	change func(*inflight.Table, env.Instant) (bool, inflight.Effect),
) (inflight.Effect, private.Result) {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	switch phase := p.Phase(); {
	case phase == event.Elsewhere || p.inDoubt():
		return 0, private.Result{Err: private.ErrElsewhere}
	case phase == event.Sealed: // the next owner would not see the ack (MOV-04)
		return 0, private.Result{Err: private.ErrFrozen}
	case p.queue.table == nil && phase != event.Retired && p.mayHaveStoredLeases():
		return 0, private.Result{Err: errLedgerClosed}
	case p.queue.table == nil:
		return 0, private.Result{Err: private.ErrLeaseGone}
	}
	now := p.shared.env.Now()
	expired := p.sweepLocked(now)
	ok, effect := change(p.queue.table, now)
	effect |= p.queue.promoted()
	p.queue.holder.countLeases()
	if !ok {
		return expired | effect, p.queue.tracker.result(private.ErrLeaseGone)
	}
	return expired | effect, p.queue.tracker.result(nil)
}

// onServed is like onLeases, for a caller that has opened the partition and has no handle. It acts
// on the effect itself, and returns segment.ErrClosed if the partition has been closed since.
func (p *Partition) onServed(change func(*inflight.Table, env.Instant) inflight.Effect) error {
	effect, res := p.onLeases(func(table *inflight.Table, now env.Instant) (bool, inflight.Effect) {
		if p.queue.holder != p {
			return false, 0
		}
		return true, change(table, now)
	})
	p.act(effect)
	if res.Err == errLedgerClosed || res.Err == private.ErrLeaseGone {
		return segment.ErrClosed
	}
	return res.Err
}

// act notifies the committer and wakes the pump, as required by the effect of a lease table update.
// p.queue.mu must not be held.
func (p *Partition) act(effect inflight.Effect) {
	if effect.Dirties() {
		p.durability.tableChanged()
	}
	if effect.Wakes() {
		p.wake()
	}
}
