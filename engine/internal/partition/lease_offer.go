package partition

import (
	"cmp"
	"slices"
	"time"

	"narad/engine/event"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/env"
	"narad/inflight"
)

// A leased message may never reach its consumer: the node that relays it can die, or the client can
// disconnect. With a long visibility timeout the message would then be stuck, and the expiry would
// count as a failure of a message that no worker saw. In a tracked topic, a lease for a remote
// consumer therefore begins in two steps (RTY-08, RTY-16):
//
//   - The offer starts a short lease, whose expiry does not count as a failure.
//   - The confirmation follows once the response has been sent. It extends the lease to its full
//     length, and from then on an expiry counts as a failure.
//
// A stored offer differs from a confirmed lease only in its expiry time, so an offer stays short
// after a failover.

// slowLink is the slowest transfer rate, in bytes per second, that an offer allows for. The offer
// of a large message is lengthened accordingly.
const slowLink = 64 << 10

// Offer is a leased message that is about to be returned to its consumer.
type Offer struct {
	Handle  inflight.Handle
	Key     []byte
	Size    int // of the message, in bytes
	Durable bool

	// OfferAll sets the fields below.
	Live          bool      // if not, the lease has ended and the message must not be returned
	FirstReceived time.Time // only if Durable
}

func (o *Offer) lease() inflight.Lease {
	return inflight.Lease{Offset: o.Handle.Offset, Nonce: o.Handle.Nonce}
}

// NoteConsumer records whether r comes from a consumer in this process. Callers use it instead of
// OfferAll for a lease in a plain topic that needs no check. If the topic later becomes tracked,
// its ledger adopts such leases without knowing who holds them. It saves them across a stop only if
// no consumer was in this process, since such a consumer stops too (RTY-17).
func (p *Partition) NoteConsumer(r *private.ConsumeRequest) {
	if !r.Tentative && !p.hadEmbedded.Load() {
		p.hadEmbedded.Store(true)
	}
}

// OfferAll starts the offers to r's consumer. It sets Live in those whose messages may be returned.
func (p *Partition) OfferAll(offers []Offer, r *private.ConsumeRequest) {
	p.NoteConsumer(r)
	var effect inflight.Effect
	inTurn := r.Successors && p.info.Ordered // there may be several messages of a key
	var lost []ledger.Key
	p.queue.mu.Lock()
	now := p.shared.env.Now()
	for i := range offers {
		switch o := &offers[i]; {
		case !p.isLeased(o.lease(), now):
			if inTurn {
				lost = append(lost, ledger.KeyOf(o.Key))
			}
		case overtakes(o, lost):
			effect |= p.releaseLocked(o.lease(), event.CauseCut)
		case p.queue.tracker != nil && p.Phase() == event.Sealed:
			// The next owner may already have the ledger, and would not know of this lease.
			effect |= p.releaseLocked(o.lease(), event.CauseCut)
		default:
			o.Live = true
			effect |= p.offer(o, r, now)
		}
	}
	p.countLeases()
	p.queue.mu.Unlock()
	p.act(effect)
}

// overtakes reports whether delivering o would break the order of its key, because an earlier
// message of that key has dropped out of the batch. lost has the keys of those messages.
func overtakes(o *Offer, lost []ledger.Key) bool {
	return len(lost) > 0 && len(o.Key) > 0 && slices.Contains(lost, ledger.KeyOf(o.Key))
}

// offer starts the lease that r has asked for, and confirms it unless r is tentative. It requires
// p.queue.mu, and a lease that is live at now.
func (p *Partition) offer(o *Offer, r *private.ConsumeRequest, now env.Instant) (effect inflight.Effect) {
	t, sh := p.queue.tracker, p.shared
	if t == nil {
		return 0
	}
	t.ledger.Offer(o.Handle.Offset, r.Tentative)
	full := cmp.Or(r.Visibility, t.ledger.Visibility(o.Handle.Offset))
	length := full
	// A lease that began before the topic was tracked will never be confirmed, so it keeps its full
	// length.
	if r.Tentative && !t.ledger.Adopted(o.Handle.Offset) {
		length = min(full, private.DeliveryTimeout+time.Duration(o.Size/slowLink)*time.Second)
	}
	if r.Visibility > 0 || length < full {
		effect = p.sweepLocked(now)
		lease := o.lease()
		lease.Expiry, _, _ = p.queue.table.ExtendFor(now, lease.Offset, lease.Nonce, length)
		t.ledger.SetVisibility(lease.Offset, full)
		if sh.detailed() {
			sh.emit(event.LeaseExtended{Key: p.key, Lease: lease, At: now, Withheld: full - length})
		}
	}
	if o.Durable {
		lease, _ := p.queue.table.Lookup(o.Handle.Offset)
		firstMs := t.ledger.Hold(lease, sh.env.Wall().UnixMilli())
		o.FirstReceived = time.UnixMilli(firstMs)
	}
	if !r.Tentative {
		p.confirmLocked(o.Handle)
	}
	return effect
}

// minLateTransit applies to a lease that was offered at its full length. Its confirmation restarts
// it only if the message took at least this long to reach the consumer.
const minLateTransit = time.Second

// confirm applies OpConfirm or OpKeep. A lease that is gone is not reported as a refused handle,
// because the consumer's ack may well come first.
func (p *Partition) confirm(h inflight.Handle, op private.AckOp) error {
	effect, result := p.onLeases(func(table *inflight.Table, now env.Instant) (live bool, effect inflight.Effect) {
		live = p.isLeased(inflight.Lease{Offset: h.Offset, Nonce: h.Nonce}, now)
		if !live || p.queue.tracker == nil || p.queue.tracker.ledger.Adopted(h.Offset) {
			return live, 0
		}
		l := p.queue.tracker.ledger
		lease, _ := table.Lookup(h.Offset)
		length := l.Visibility(h.Offset)
		missing := length - lease.Expiry.Sub(now)
		short := length > private.DeliveryTimeout && missing > 0
		// The consumer measures the lease from the message's arrival. If much of the lease was
		// spent in transit, it would expire earlier than the consumer expects, and count as a
		// failure. So restart it.
		late := op == private.OpConfirm && missing >= max(length/3, minLateTransit)
		if (short || late) && !l.Confirmed(h.Offset) {
			effect = p.restart(lease, length, now)
		}
		// A confirmation that a stop or a move has delayed says nothing about the consumer's ack,
		// which may have been refused meanwhile.
		if op == private.OpConfirm && !l.Saved(h.Offset) {
			p.confirmLocked(h)
		}
		return true, effect
	})
	p.act(effect)
	return result.Err
}

// restart makes a live lease last for length from now. It requires p.queue.mu and a ledger.
func (p *Partition) restart(lease inflight.Lease, length time.Duration, now env.Instant) (effect inflight.Effect) {
	lease.Expiry, _, effect = p.queue.table.ExtendFor(now, lease.Offset, lease.Nonce, length)
	p.queue.tracker.ledger.Renew(lease.Offset, lease.Expiry)
	if sh := p.shared; sh.detailed() {
		sh.emit(event.LeaseExtended{Key: p.key, Lease: lease, At: now, Restarted: true})
	}
	return effect
}

// confirmLocked records that a delivery has reached its consumer. It requires p.queue.mu, a ledger
// and a live lease.
func (p *Partition) confirmLocked(h inflight.Handle) {
	p.queue.tracker.ledger.Confirm(h.Offset)
	if sh := p.shared; sh.detailed() {
		sh.emit(event.LeaseConfirmed{Key: p.key, Offset: h.Offset, Nonce: h.Nonce})
	}
}

// HasOffers reports whether any lease on this node is a short offer that may still be confirmed.
func (sh *Shared) HasOffers() (found bool) {
	for _, t := range sh.trackers.inRounds() {
		t.onLedger(func(l *ledger.Ledger) {
			found = found || l.HasShortOffer(t.p.queue.table, sh.env.Now(), private.DeliveryTimeout)
		})
	}
	return found
}
