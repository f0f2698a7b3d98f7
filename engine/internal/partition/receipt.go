package partition

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"narad/engine/event"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/env"
	"narad/inflight"
	"narad/segment"
)

// A receipt is checked in one of two ways. If its nonce is that of a live lease, it is as good as a
// handle. Otherwise its sum must match the record. Its entry may then be anywhere: in memory, in a
// run, or beyond the mark if a crash has undone the intake. It is brought into memory first.

var (
	// errLedgerClosed reports a handle that may be of a stored lease which is not resumed yet.
	errLedgerClosed = fmt.Errorf("%w: the partition's leases are being loaded", private.ErrUnavailable)
	// ErrOutOfReach reports a receipt that a repeated call will get closer to applying.
	ErrOutOfReach = fmt.Errorf("%w: the message is not in memory yet", private.ErrUnavailable)
	// errUnchecked reports that a receipt cannot be applied before its record has been read.
	errUnchecked = errors.New("the receipt is not of a live lease")
)

// sumOf returns [private.Receipt.Sum] for a record. The fields have its random ID.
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
	p.Sweep() // tracks a lease table that was already open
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

	for range maxFetches {
		if err := t.fetchAndApply(log, a); err != ErrOutOfReach {
			return err
		}
	}
	return ErrOutOfReach
}

// tryReceipt applies a if its entry is within reach, and otherwise returns ErrOutOfReach. Unless
// the receipt's sum has been checked, it must be of a live lease.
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
			effect := p.sweepLocked(now) // the frontier follows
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
		// This lease may never reach a consumer, and giving it back would undo the change.
		_, effect = table.Release(lease.Offset, lease.Nonce)
		ended.Cause = event.CauseUnsent
		sh.emit(ended)
		if !t.ledger.IsDying(lease.Offset) && t.ledger.Seize(lease.Offset) {
			t.ledger.Hide(lease.Offset, a.Visibility)
		}
	case a.Visibility == 0:
		_, effect = table.NackWith(now, lease.Offset, lease.Nonce, inflight.Retry{HasPause: true})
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

// Count opens the partition and counts its open messages.
func (p *Partition) Count() (c private.Counts, err error) {
	log, t, err := p.openTracker()
	if err != nil {
		return c, err
	}
	var mark, hw, heldDelayed int64
	t.onLedger(func(l *ledger.Ledger) {
		mark, hw, heldDelayed = l.Mark(), log.HighWatermark(), l.HeldDelayed()
		s, hidden := l.Stats(hw), l.Hidden()
		c.Visible = s.Waiting
		c.NotVisible = int64(p.queue.table.Leases()) + hidden + s.Dying
		c.Delayed = s.Delayed - hidden
	})
	delayed, repeats := p.countUnread(log, mark, hw)
	c.Visible = max(c.Visible-repeats, 0)
	delayed = min(heldDelayed+delayed, c.Visible)
	c.Visible -= delayed
	c.Delayed += delayed
	return c, nil
}

// A count examines at most this much of the records that the intake has not reached.
const (
	maxCountedRecords = 4096
	maxCountedBytes   = 4 << 20
)

// countUnread returns how many of the records in [from, end) are not due, and how many are repeats
// that a FIFO queue will drop. It starts with the newest, which are the likeliest to be delayed,
// and stops at a limit or an error.
func (p *Partition) countUnread(log *segment.Log, from, end int64) (delayed, repeats int64) {
	p.queue.mu.Lock()
	shift := p.shift
	p.queue.mu.Unlock()
	wallMs := p.shared.env.Wall().UnixMilli()
	from = max(from, end-maxCountedRecords)
	for offset, bytes := end-1, 0; offset >= from && bytes < maxCountedBytes; offset-- {
		rec, err := log.View(offset)
		if err != nil {
			break
		}
		bytes += rec.Size()
		distance, _ := rec.Fields.Verdict()
		switch ms := rec.Fields.DelayMs(); {
		case distance > 0 && p.info.Ordered:
			repeats++
		case ms > 0 && shift.Local(rec.CommittedMs)+ms > wallMs:
			delayed++
		}
	}
	return delayed, repeats
}

// mayHaveStoredLeases reports whether a partition without a lease table may yet honour a handle.
// One that was closed as idle has no lease. It requires p.queue.mu.
func (p *Partition) mayHaveStoredLeases() bool {
	return p.tracked() && (!p.Phase().HasFiles() || p.leasesRead != p.arrivals)
}

func (p *Partition) arrival() uint8 {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	return p.arrivals
}

// noteNoLeases records that the files of the given arrival have no stored lease.
func (p *Partition) noteNoLeases(arrival uint8) {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	if arrival == p.arrivals {
		p.leasesRead = arrival
		p.countLeases()
	}
}

// resumeLeases prepares a closed partition for a repeat of a call that returned errLedgerClosed,
// and returns an error if the caller must repeat it later. In a cluster the call may come from a
// handler that must not wait for the disk.
func (p *Partition) resumeLeases() error {
	sh := p.shared
	if sh.opts.Cluster != nil {
		sh.trackers.want(p)
		return errLedgerClosed
	}
	_, _, err := p.openTracker()
	switch {
	case errors.Is(err, ErrRetired), errors.Is(err, private.ErrNotPlaced): // its files are gone, or to come
		return private.ErrLeaseGone
	case IsTransient(err): // it has been closed again, which the repeat finds out
		return nil
	}
	return err
}
