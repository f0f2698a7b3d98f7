package engine

import (
	"narad/engine/event"
	"narad/env"
	"narad/inflight"
)

// Ack settles a message for good: no consumer gets it again before the next crash, and after a
// crash only within the windows of the delivery contract. It returns ErrLeaseGone if the handle
// names no live lease, because the lease expired or was released, or the message was acked before.
// Then nothing changed (INF-12…INF-15).
//
// Durability: the ack is in memory when Ack returns (INF-38), in the page cache within about T, and
// on disk within about D + T (see Options.CommitInterval).
func (e *Engine) Ack(topic string, h inflight.Handle) error {
	return e.withLease(topic, h, func(p *partition) error { return p.ack(h) })
}

// Extend makes the lease last for one visibility timeout from now (INF-16).
func (e *Engine) Extend(topic string, h inflight.Handle) error {
	return e.withLease(topic, h, func(p *partition) error { return p.extend(h) })
}

// Nack releases the lease. The message is available at once, to any consumer (INF-19).
func (e *Engine) Nack(topic string, h inflight.Handle) error {
	return e.withLease(topic, h, func(p *partition) error { return p.nack(h) })
}

func (e *Engine) withLease(topic string, h inflight.Handle, apply func(*partition) error) error {
	if !e.gate.Enter() {
		return ErrClosed
	}
	defer e.gate.Leave()
	t, err := e.topic(topic)
	if err != nil {
		return err
	}
	if h.Partition < 0 || int(h.Partition) >= len(t.partitions()) {
		return ErrLeaseGone // a handle carries no topic: this one belongs to another topic
	}
	return apply(t.partitions()[h.Partition])
}

// ack settles the offset under the lock and reports to the committer after it. A drop of the lease
// table may come in between. The drop is safe because the committer reads the live state and takes
// nothing from here (INF-39, COM-37).
func (p *partition) ack(h inflight.Handle) error {
	e := p.topic.engine
	effect, err := p.onLeases(func(table *inflight.Table, now env.Instant) (ok bool, effect inflight.Effect) {
		ok, effect = table.Ack(now, h.Offset, h.Nonce)
		if e.listening() || e.opts.Tally != nil {
			p.emitAck(ok, h, now)
		}
		return ok, effect
	})
	e.env.Point("engine: acked, not reported")
	p.act(effect)
	return err
}

// emitAck reports the outcome of an ack. It needs p.queue.mu.
func (p *partition) emitAck(ok bool, h inflight.Handle, now env.Instant) {
	switch e := p.topic.engine; {
	case !ok:
		e.emit(event.HandleRefused{Key: p.key, Handle: h, At: now})
	case e.opts.Tally != nil:
		e.opts.Tally.Acked(p.key, now)
	default:
		e.emit(event.Acked{Key: p.key, Offset: h.Offset, Nonce: h.Nonce, Committed: p.queue.table.Committed(), At: now})
	}
}

func (p *partition) extend(h inflight.Handle) error {
	e := p.topic.engine
	effect, err := p.onLeases(func(table *inflight.Table, now env.Instant) (ok bool, effect inflight.Effect) {
		expiry, ok, effect := table.Extend(now, h.Offset, h.Nonce)
		switch {
		case !e.listening():
		case ok:
			lease := inflight.Lease{Offset: h.Offset, Nonce: h.Nonce, Expiry: expiry}
			e.emit(event.LeaseExtended{Key: p.key, Lease: lease, At: now})
		default:
			e.emit(event.HandleRefused{Key: p.key, Handle: h, At: now})
		}
		return ok, effect
	})
	p.act(effect)
	return err
}

func (p *partition) nack(h inflight.Handle) error {
	e := p.topic.engine
	effect, err := p.onLeases(func(table *inflight.Table, now env.Instant) (ok bool, effect inflight.Effect) {
		ok, effect = table.Nack(now, h.Offset, h.Nonce)
		switch {
		case !e.listening():
		case ok:
			e.emit(event.LeaseEnded{Key: p.key, Offset: h.Offset, Nonce: h.Nonce, Cause: event.CauseNack, At: now})
		default:
			e.emit(event.HandleRefused{Key: p.key, Handle: h, At: now})
		}
		return ok, effect
	})
	p.act(effect)
	return err
}

// Every operation on the lease table has the same frame: lock, release the expired leases, change
// the table, emit the event, unlock, act on the effect. onTable and onLeases are the part under the
// lock; the caller passes the effect to act.

// onTable runs change on the lease table, under its lock. found is false if there is no lease
// table, and so no lease (INF-42).
func (p *partition) onTable(change func(*inflight.Table) inflight.Effect) (effect inflight.Effect, found bool) {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	if p.queue.table == nil {
		return 0, false
	}
	return change(p.queue.table), true
}

// onLeases is onTable for an operation on a receipt handle. It first releases the expired leases,
// because an expired lease settles nothing, whoever asks (INF-14).
func (p *partition) onLeases(change func(*inflight.Table, env.Instant) (bool, inflight.Effect)) (inflight.Effect, error) {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	switch phase := p.phase(); {
	case phase == event.Elsewhere:
		return 0, ErrElsewhere
	case phase == event.Sealed: // the next owner would not know of the ack (MOV-04)
		return 0, ErrFrozen
	case p.queue.table == nil:
		return 0, ErrLeaseGone
	}
	now := p.topic.engine.env.Now()
	expired := p.sweepLocked(now)
	ok, effect := change(p.queue.table, now)
	if !ok {
		return expired | effect, ErrLeaseGone
	}
	return expired | effect, nil
}

// act follows a change of the lease table: it reports the change to the committer and wakes the
// pump, as the effect requires. The caller must not hold p.queue.mu.
func (p *partition) act(effect inflight.Effect) {
	if effect.Dirties() {
		p.emitLate()
		p.topic.engine.committer.Dirty(p.key)
	}
	if effect.Wakes() {
		p.wake()
	}
}

// AckOp is the operation of an AckBatch.
type AckOp uint8

// The operations.
const (
	OpAck AckOp = iota
	OpExtend
	OpNack
)

// AckBatch acks, extends or nacks handles of one topic, in their order, and returns one result for
// each (API-16). Each result is that of the single call. A handle that is refused does not affect
// the others.
func (e *Engine) AckBatch(topic string, handles []inflight.Handle, op AckOp) []error {
	single := e.Ack
	switch op {
	case OpExtend:
		single = e.Extend
	case OpNack:
		single = e.Nack
	}
	answers := make([]error, len(handles))
	for i, h := range handles {
		answers[i] = single(topic, h)
	}
	return answers
}
