package engine

import (
	"cmp"
	"time"

	"narad/engine/event"
	"narad/env"
	"narad/inflight"
	"narad/internal/ledger"
	"narad/internal/private"
)

// In a tracked topic, a server's lease begins in two steps. The offer is short, because the message
// may never arrive: its node can die, or its client can leave. The confirmation follows once the
// response is sent. It gives the lease its full length, and makes its expiry a failure (RTY-08,
// RTY-16). Only the expiry tells the two apart, so an offer stays short through a failover.

// slowLink is the rate, in bytes per second, at which a large message still arrives within its
// offer.
const slowLink = 64 << 10

// offer starts the lease that r has asked for, and confirms it unless r is tentative. It requires
// p.queue.mu, and a lease that is live at now.
func (p *partition) offer(d *Delivery, r *private.ConsumeRequest, now env.Instant) (effect inflight.Effect) {
	t, e := p.queue.tracker, p.topic.engine
	if t == nil {
		return 0
	}
	t.ledger.Offer(d.Offset, r.Tentative)
	full := cmp.Or(r.Visibility, t.ledger.Visibility(d.Offset))
	length := full
	if r.Tentative && !t.ledger.Adopted(d.Offset) { // an adopted lease is never confirmed
		length = min(full, private.DeliveryTimeout+time.Duration(d.Size()/slowLink)*time.Second)
	}
	if r.Visibility > 0 || length < full {
		effect = p.sweepLocked(now)
		lease := d.lease()
		lease.Expiry, _, _ = p.queue.table.ExtendFor(now, lease.Offset, lease.Nonce, length)
		t.ledger.SetVisibility(lease.Offset, full)
		if e.detailed() {
			e.emit(event.LeaseExtended{Key: p.key, Lease: lease, At: now, Withheld: full - length})
		}
	}
	if d.Durable != nil {
		lease, _ := p.queue.table.Lookup(d.Offset)
		firstMs := t.ledger.Hold(lease, e.env.Wall().UnixMilli())
		d.Durable.FirstReceived = time.UnixMilli(firstMs)
	}
	if !r.Tentative {
		p.confirmLocked(d.Handle)
	}
	return effect
}

// minLateTransit is the shortest transit time for which a confirmation restarts a lease that was
// offered at its full length.
const minLateTransit = time.Second

// confirm applies OpConfirm or OpKeep. A lease that is gone is not reported as a refused handle,
// because the consumer's ack may well come first.
func (p *partition) confirm(h inflight.Handle, op private.AckOp) error {
	effect, result := p.onLeases(func(table *inflight.Table, now env.Instant) (live bool, effect inflight.Effect) {
		live = p.isLeased(inflight.Lease{Offset: h.Offset, Nonce: h.Nonce}, now)
		if !live || p.queue.tracker == nil {
			return live, 0
		}
		l := p.queue.tracker.ledger
		lease, _ := table.Lookup(h.Offset)
		length := l.Visibility(h.Offset)
		missing := length - lease.Expiry.Sub(now)
		short := length > private.DeliveryTimeout && missing > 0
		// The consumer counts from the arrival. If the lease has spent much of its length on the
		// way, the consumer would be blamed for an expiry that it cannot foresee.
		late := op == private.OpConfirm && missing >= max(length/3, minLateTransit)
		if (short || late) && !l.Confirmed(h.Offset) {
			effect = p.restart(lease, length, now)
		}
		if op == private.OpConfirm {
			p.confirmLocked(h)
		}
		return true, effect
	})
	p.act(effect)
	return result.Err
}

// restart makes a live lease last for length from now. It requires p.queue.mu and a ledger.
func (p *partition) restart(lease inflight.Lease, length time.Duration, now env.Instant) (effect inflight.Effect) {
	lease.Expiry, _, effect = p.queue.table.ExtendFor(now, lease.Offset, lease.Nonce, length)
	p.queue.tracker.ledger.Renew(lease.Offset, lease.Expiry)
	if e := p.topic.engine; e.detailed() {
		e.emit(event.LeaseExtended{Key: p.key, Lease: lease, At: now, Restarted: true})
	}
	return effect
}

// confirmLocked records that a delivery has reached its consumer. It requires p.queue.mu, a ledger
// and a live lease.
func (p *partition) confirmLocked(h inflight.Handle) {
	p.queue.tracker.ledger.Confirm(h.Offset)
	if e := p.topic.engine; e.detailed() {
		e.emit(event.LeaseConfirmed{Key: p.key, Offset: h.Offset, Nonce: h.Nonce})
	}
}

// HasOffers reports whether a lease here may still need its confirmation to get its full length.
func (e *core) HasOffers() (found bool) {
	for _, t := range e.trackers.inRounds() {
		t.onLedger(func(l *ledger.Ledger) {
			found = found || l.HasShortOffer(t.p.queue.table, e.env.Now(), private.DeliveryTimeout)
		})
	}
	return found
}
