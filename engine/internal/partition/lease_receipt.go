package partition

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"narad/engine/event"
	"narad/engine/private"
	"narad/env"
	"narad/inflight"
	"narad/segment"
)

// In a topic with durable leases a consumer gets a receipt, which keeps working after its lease has
// ended. A receipt is validated in one of two ways:
//
//   - If its nonce is that of a live lease, it is valid, just as a handle would be.
//   - Otherwise its checksum must match the record at its offset.
//
// In the second case the message's ledger entry may be in memory or in a run. It may also not
// exist, if a crash has moved the ledger's mark back below the offset. tracked_fetch.go brings the
// entry into memory before the receipt is applied.

var (
	// errLedgerClosed reports that a handle cannot be checked yet, because it may belong to a
	// stored lease that has not been loaded.
	errLedgerClosed = fmt.Errorf("%w: the partition's leases are being loaded", private.ErrUnavailable)
	// ErrOutOfReach reports that a message's ledger entry is not in memory yet. Each repeat of the
	// call makes progress towards loading it.
	ErrOutOfReach = fmt.Errorf("%w: the message is not in memory yet", private.ErrUnavailable)
	// errUnchecked reports that a receipt cannot be applied before its record has been read.
	errUnchecked = errors.New("the receipt is not of a live lease")
)

// sumOf returns the checksum that ties a receipt to a record; see [private.Receipt.Sum]. It covers
// the record's fields, which include the message's random ID.
func (p *Partition) sumOf(offset int64, rec *segment.Record) uint64 {
	be := binary.BigEndian
	b := be.AppendUint64(make([]byte, 0, 128), p.identity())
	b = be.AppendUint64(b, uint64(offset))
	b = be.AppendUint64(b, uint64(rec.CommittedMs))
	for _, part := range [...][]byte{rec.Key, rec.Payload, rec.Fields} {
		b = be.AppendUint32(b, crc32.ChecksumIEEE(part))
	}
	sum := sha256.Sum256(b)
	return be.Uint64(sum[:])
}

// use opens the partition, and keeps it from being closed as idle for a while.
func (p *Partition) use() (*segment.Log, error) {
	p.stamp(p.shared.env.Now())
	log, err := p.Open()
	if err != nil {
		return nil, p.NoteOutcome(err)
	}
	return log, nil
}

// openTracker opens the partition with its ledger.
func (p *Partition) openTracker() (*segment.Log, *tracker, error) {
	log, err := p.use()
	if err != nil {
		return nil, nil, err
	}
	p.Sweep() // attaches a ledger if the topic became tracked while the lease table was open
	t := p.tracker()
	if t == nil {
		return nil, nil, segment.ErrClosed
	}
	return log, t, nil
}

// maxFetches bounds the reads that one call spends on bringing an entry into memory. Each makes
// progress, so a repeated call gets further.
const maxFetches = 64

// ApplyReceipt deletes or hides the message that a receipt names. It may read the disk.
func (p *Partition) ApplyReceipt(a private.ReceiptAction) private.Result {
	log, t, err := p.openTracker()
	if err != nil {
		return private.Result{Err: err}
	}
	err = t.applyReceipt(log, a)
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	return t.result(err)
}

func (t *tracker) applyReceipt(log *segment.Log, a private.ReceiptAction) error {
	p := t.p
	if err := t.tryReceipt(a, false); err != errUnchecked {
		return err
	}

	switch rec, found, err := viewDeliverable(log, a.Receipt.Offset); {
	case err != nil:
		return err
	case !found || p.sumOf(a.Receipt.Offset, &rec) != a.Receipt.Sum:
		return private.ErrMessageGone
	case a.LiveOnly:
		return private.ErrReceiptExpired
	}
	if err := t.tryReceipt(a, true); err != ErrOutOfReach {
		return err
	}

	if t.noteSearch(a.Receipt.Offset) {
		t.regroup(a.Receipt.Offset) // a consumer does not wait for the journal, so a tick saves it
	}
	for range maxFetches {
		if err := t.fetchAndApply(log, a); err != ErrOutOfReach {
			return err
		}
	}
	return ErrOutOfReach
}

// tryReceipt applies a if the message's entry is in memory, and otherwise returns ErrOutOfReach.
// checked says that the receipt's checksum has been compared with the record. If it has not, the
// receipt must be that of a live lease, or tryReceipt returns errUnchecked.
func (t *tracker) tryReceipt(a private.ReceiptAction, checked bool) (err error) {
	p, r, l := t.p, a.Receipt, t.ledger
	served := p.onServed(func(table *inflight.Table, now env.Instant) inflight.Effect {
		lease, leased := table.Lookup(r.Offset)
		switch {
		case p.queue.tracker != t:
			err = segment.ErrClosed
		case !l.MayBeOpen(r.Offset):
			err = private.ErrMessageGone
		case leased && (checked || lease.Nonce == r.Nonce):
			return t.applyToLease(a, lease, now)
		case !checked:
			err = errUnchecked
		case l.IsDying(r.Offset) && !a.Delete:
			err = private.ErrMessageGone
		case !l.Seize(r.Offset):
			err = ErrOutOfReach
		case a.Delete:
			l.Settle(r.Offset)
			effect := p.sweepLocked(now) // lets the frontier advance
			p.reportDeleted(r, effect, now)
			return effect
		default:
			l.Hide(r.Offset, a.Visibility)
			return inflight.Freed
		}
		return 0
	})
	return cmp.Or(served, err)
}

// applyToLease applies a to the live lease of its message. It requires p.queue.mu.
func (t *tracker) applyToLease(
	a private.ReceiptAction, lease inflight.Lease, now env.Instant,
) (effect inflight.Effect) {
	p, sh, table := t.p, t.p.shared, t.p.queue.table
	ended := event.LeaseEnded{Key: p.key, Offset: lease.Offset, Nonce: lease.Nonce, At: now}
	switch {
	case a.Delete:
		_, effect = table.Ack(now, lease.Offset, lease.Nonce)
		p.reportDeleted(a.Receipt, effect, now)
	case lease.Nonce != a.Receipt.Nonce && !t.ledger.Confirmed(lease.Offset):
		// The receipt is from an earlier delivery, and the current lease is an unconfirmed offer.
		// If the offer never reached a consumer, it would be given back, and that would undo the
		// new visibility. So end the offer now, and hide the message instead.
		_, effect = table.Release(lease.Offset, lease.Nonce)
		ended.Cause = event.CauseUnsent
		sh.emit(ended)
		if !t.ledger.IsDying(lease.Offset) && t.ledger.Seize(lease.Offset) {
			t.ledger.Hide(lease.Offset, a.Visibility)
		}
	case a.Visibility == 0:
		_, effect = table.NackWith(now, lease.Offset, lease.Nonce, inflight.Retry{HasDelay: true})
		ended.Cause = event.CauseNack
		sh.emit(ended)
	default:
		lease.Expiry, _, effect = table.ExtendFor(now, lease.Offset, lease.Nonce, a.Visibility)
		t.ledger.Renew(lease.Offset, lease.Expiry)
		t.ledger.Confirm(lease.Offset)
		sh.emit(event.LeaseExtended{Key: p.key, Lease: lease, At: now})
	}
	return effect
}

// reportDeleted reports a deletion as an ack. It requires p.queue.mu.
func (p *Partition) reportDeleted(r private.Receipt, effect inflight.Effect, now env.Instant) {
	if sh := p.shared; sh.listening() || sh.opts.Counters != nil {
		h := inflight.Handle{Partition: r.Partition, Offset: r.Offset, Nonce: r.Nonce}
		p.emitAck(true, h, effect, now)
	}
}

// fetchAndApply takes one step towards bringing a checked receipt's entry into memory, and then
// tries to apply a.
func (t *tracker) fetchAndApply(log *segment.Log, a private.ReceiptAction) error {
	t.spilling.Lock()
	defer t.spilling.Unlock()
	switch settled, err := t.fetch(log, []int64{a.Receipt.Offset}, env.Forever); {
	case len(settled) > 0:
		return private.ErrMessageGone
	case err != nil && err != errNoRoom:
		return err
	}
	return t.tryReceipt(a, true)
}

// mayHaveStoredLeases reports whether a partition without a lease table may have leases in its
// journal, so that a handle cannot be rejected yet. A partition that was closed as idle has none,
// because it is not idle while it has leases. It requires p.queue.mu.
func (p *Partition) mayHaveStoredLeases() bool {
	return p.tracked() && (!p.Phase().HasFiles() || p.leasesRead != p.arrivals)
}

func (p *Partition) arrival() uint8 {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	return p.arrivals
}

// noteNoLeases records that the partition's files hold no stored lease. arrival is the value of
// p.arrivals from before they were read. If other files have arrived since, it does nothing.
func (p *Partition) noteNoLeases(arrival uint8) {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	if arrival == p.arrivals {
		p.leasesRead = arrival
		p.countLeases()
	}
}

// resumeLeases loads the stored leases after a call has returned errLedgerClosed. It returns nil if
// the call can be repeated.
func (p *Partition) resumeLeases() error {
	_, _, err := p.openTracker()
	switch {
	case errors.Is(err, ErrRetired), errors.Is(err, private.ErrNotPlaced): // no files, so no leases
		return private.ErrLeaseGone
	case IsTransient(err): // closed again meanwhile; the repeated call finds that out
		return nil
	}
	return err
}
