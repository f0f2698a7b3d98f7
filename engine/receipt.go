package engine

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"time"

	"narad/engine/event"
	"narad/env"
	"narad/env/vfs"
	"narad/inflight"
	"narad/internal/ledger"
	"narad/internal/private"
	"narad/segment"
)

// A receipt is checked in one of two ways. If its nonce is that of a live lease, it is as good as a
// handle. Otherwise its sum must match the record. Its entry may then be anywhere: in memory, in a
// run, or beyond the mark if a crash has undone the intake. It is brought into memory first.

var (
	errOtherIncarnation = fmt.Errorf("%w: %w", ErrMessageGone, ErrTopicChanged)
	// errLedgerClosed reports a handle that may be of a stored lease which is not resumed yet.
	errLedgerClosed = fmt.Errorf("%w: the partition's leases are being loaded", ErrUnavailable)
	errOutOfReach   = fmt.Errorf("%w: the message is not in memory yet", ErrUnavailable)
	// errUnchecked reports that a receipt cannot be applied before its record has been read.
	errUnchecked = errors.New("the receipt is not of a live lease")
)

// notDurableError matches ErrNotTracked, so that it is handled like any other missing setting.
type notDurableError struct{}

func (notDurableError) Error() string        { return "the topic has no durable leases" }
func (notDurableError) Is(target error) bool { return target == ErrNotTracked }

func (t *topic) durable() bool { return t.settings.Load().DurableLeases }

// durableTopic returns a topic that has durable leases.
func (e *core) durableTopic(name string) (*topic, error) {
	t, err := e.topic(name)
	if err == nil && !t.durable() {
		return nil, fmt.Errorf("%w: set durable_leases on topic %s", ErrNotDurable, name)
	}
	return t, err
}

// sumOf returns [Receipt.Sum] for a record. The fields have its random ID.
func (p *partition) sumOf(offset int64, rec *segment.Record) uint64 {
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

// CheckReceipt returns the error that ApplyReceipt returns for a without asking its partition. It
// matches ErrTopicChanged if the receipt is of another incarnation than this node knows.
func (e *core) CheckReceipt(topic string, a private.ReceiptAction) error {
	_, err := e.partitionOf(topic, a)
	return err
}

func (e *core) partitionOf(topic string, a private.ReceiptAction) (*partition, error) {
	t, err := e.durableTopic(topic)
	if err != nil {
		return nil, err
	}
	r, parts := a.Receipt, t.partitions()
	switch {
	case a.Visibility < 0 || a.Visibility > MaxVisibility:
		return nil, outOfRange("visibility", a.Visibility, "0 to 12h")
	case r.Incarnation != t.info.ID || r.Partition < 0 || int(r.Partition) >= len(parts):
		return nil, errOtherIncarnation
	}
	return parts[r.Partition], nil
}

// ApplyReceipt implements [Engine.Delete] and [Engine.ChangeVisibility]. It returns ErrMessageGone
// for both.
func (e *core) ApplyReceipt(topic string, a private.ReceiptAction) error {
	return e.BeginReceipt(topic, a).Wait()
}

// BeginReceipt is ApplyReceipt without the wait for a save. It may still read the disk.
func (e *core) BeginReceipt(topic string, a private.ReceiptAction) private.Result {
	if !e.gate.enter() {
		return private.Result{Err: ErrClosed}
	}
	defer e.gate.leave()
	for attempt := 1; ; attempt++ {
		p, err := e.partitionOf(topic, a)
		if err != nil {
			return private.Result{Err: err}
		}
		result := p.applyReceipt(a)
		if !transient(result.Err) && !errors.Is(result.Err, errRetired) {
			return result
		}
		if attempt == takeAttempts {
			return private.Result{Err: errOutOfReach}
		}
	}
}

// openTracker opens the partition with its ledger.
func (p *partition) openTracker() (*segment.Log, *tracker, error) {
	p.stamp(p.topic.engine.env.Now())
	log, err := p.open()
	if err != nil {
		return nil, nil, p.noteOutcome(err)
	}
	p.sweep() // tracks a lease table that was already open
	t := p.tracker()
	if t == nil {
		return nil, nil, segment.ErrClosed
	}
	return log, t, nil
}

// maxFetches bounds the reads that one call spends on bringing an entry into memory. Each makes
// progress, so a repeated call gets further.
const maxFetches = 64

func (p *partition) applyReceipt(a private.ReceiptAction) private.Result {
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

	rec, err := log.View(a.Receipt.Offset)
	switch err := replayError(err); {
	case errors.Is(err, ErrEmpty), errors.Is(err, ErrOffsetGone):
		return ErrMessageGone
	case err != nil:
		return err
	case rec.IsTombstone(), p.sumOf(a.Receipt.Offset, &rec) != a.Receipt.Sum:
		return ErrMessageGone
	case a.LiveOnly:
		return private.ErrReceiptExpired
	}
	if err := t.tryReceipt(a, true); err != errOutOfReach {
		return err
	}

	for range maxFetches {
		if err := t.fetchAndApply(log, a); err != errOutOfReach {
			return err
		}
	}
	return errOutOfReach
}

// tryReceipt applies a if its entry is within reach, and otherwise returns errOutOfReach. Unless
// the receipt's sum has been checked, it must be of a live lease.
func (t *tracker) tryReceipt(a private.ReceiptAction, checked bool) (err error) {
	p, r, l := t.p, a.Receipt, t.ledger
	effect, res := p.onLeases(func(table *inflight.Table, now env.Instant) (bool, inflight.Effect) {
		lease, leased := table.Lookup(r.Offset)
		switch {
		case p.queue.tracker != t:
			err = segment.ErrClosed
		case !l.MayBeOpen(r.Offset):
			err = ErrMessageGone
		case leased && (checked || lease.Nonce == r.Nonce):
			return true, t.applyToLease(a, lease, now)
		case !checked:
			err = errUnchecked
		case l.IsDying(r.Offset) && !a.Delete:
			err = ErrMessageGone
		case !l.Seize(r.Offset):
			err = errOutOfReach
		case a.Delete:
			l.Settle(r.Offset)
			effect := p.sweepLocked(now) // the frontier follows
			p.reportDeleted(r, now)
			return true, effect
		default:
			l.Hide(r.Offset, a.Visibility)
			return true, inflight.Freed
		}
		return true, 0
	})
	p.act(effect)
	switch phaseErr := res.Err; {
	case phaseErr == errLedgerClosed || phaseErr == ErrLeaseGone:
		return segment.ErrClosed
	case phaseErr != nil:
		return phaseErr
	}
	return err
}

// applyToLease applies a to the live lease of its message. It requires p.queue.mu.
func (t *tracker) applyToLease(
	a private.ReceiptAction, lease inflight.Lease, now env.Instant,
) (effect inflight.Effect) {
	p, e, table := t.p, t.p.topic.engine, t.p.queue.table
	ended := event.LeaseEnded{Key: p.key, Offset: lease.Offset, Nonce: lease.Nonce, At: now}
	switch {
	case a.Delete:
		_, effect = table.Ack(now, lease.Offset, lease.Nonce)
		p.reportDeleted(a.Receipt, now)
	case lease.Nonce != a.Receipt.Nonce && !t.ledger.Confirmed(lease.Offset):
		// This lease may never reach a consumer, and giving it back would undo the change.
		_, effect = table.Release(lease.Offset, lease.Nonce)
		ended.Cause = event.CauseUnsent
		e.emit(ended)
		if !t.ledger.IsDying(lease.Offset) && t.ledger.Seize(lease.Offset) {
			t.ledger.Hide(lease.Offset, a.Visibility)
		}
	case a.Visibility == 0:
		_, effect = table.NackWith(now, lease.Offset, lease.Nonce, inflight.Retry{HasPause: true})
		ended.Cause = event.CauseNack
		e.emit(ended)
	default:
		lease.Expiry, _, effect = table.ExtendFor(now, lease.Offset, lease.Nonce, a.Visibility)
		t.ledger.Renew(lease.Offset, lease.Expiry)
		t.ledger.Confirm(lease.Offset)
		e.emit(event.LeaseExtended{Key: p.key, Lease: lease, At: now})
	}
	return effect
}

// reportDeleted reports a deletion as an ack. It requires p.queue.mu.
func (p *partition) reportDeleted(r Receipt, now env.Instant) {
	if e := p.topic.engine; e.listening() || e.opts.Counters != nil {
		p.emitAck(true, inflight.Handle{Partition: r.Partition, Offset: r.Offset, Nonce: r.Nonce}, now)
	}
}

// fetchAndApply takes one step towards bringing a checked receipt's entry into memory, and then
// tries to apply a. No spill runs meanwhile, so entries only move into memory.
func (t *tracker) fetchAndApply(log *segment.Log, a private.ReceiptAction) error {
	t.spilling.Lock()
	defer t.spilling.Unlock()
	offset := a.Receipt.Offset

	// Look at the runs first, so that an entry that is being loaded is found in one of the places.
	var runs []ledger.Run
	var refill ledger.Refill
	var unread, hasRoom, halted bool
	t.onLedger(func(l *ledger.Ledger) {
		runs = l.RunsOver(offset)
		unread = offset >= l.Mark()
		refill, hasRoom = l.RefillTo(offset)
		halted = t.p.halted()
	})
	if err := t.tryReceipt(a, true); err != errOutOfReach {
		return err
	}

	var err error
	switch {
	case halted:
		return private.ErrFrozen
	case !unread:
		err = t.recall(runs, offset)
	case hasRoom:
		err = t.intake(log, refill) // the ledger ignores it if another refill gets there first
		t.p.wake()
	default:
		var s *ledger.Spill
		if t.onLedger(func(l *ledger.Ledger) { s = l.BeginSpill() }); s != nil {
			err = t.p.explainDamage(t.finishSpill(s))
		}
	}
	if err != nil {
		return err
	}
	return t.tryReceipt(a, true)
}

// recall moves an offset's entry from the run that has it into memory, by writing that run anew. It
// returns ErrMessageGone if none has it. It requires t.spilling.
func (t *tracker) recall(runs []ledger.Run, offset int64) error {
	p := t.p
	for _, r := range runs {
		var holds bool
		err := t.inDir(func(dir vfs.Dir) (err error) {
			holds, err = r.Holds(dir, offset)
			return err
		})
		if err != nil && p.hasDropped([]ledger.Run{r}) {
			return nil // all of it has been loaded, so look again
		}
		if err != nil {
			return p.explainDamage(err)
		}
		if !holds {
			continue
		}

		var s *ledger.Spill
		t.onLedger(func(l *ledger.Ledger) { s = l.BeginRecall(r.ID, offset) })
		if s == nil {
			return nil
		}
		return p.explainDamage(t.finishSpill(s))
	}
	return ErrMessageGone
}

// flushWait bounds how long a receive or a count waits for messages that are on their way.
const flushWait = 100 * time.Millisecond

// Undispatched reports whether this node may have accepted messages for a tracked topic that
// have not reached their partitions, or is [core.Forwarding] some. It does not block.
func (e *core) Undispatched(topic string) bool {
	t, err := e.topic(topic)
	if err != nil {
		return false
	}
	return !e.dispatcher.Passed(t.acceptedEnd.Load()) || e.Forwarding(topic)
}

// FlushDispatch waits briefly for the messages that Undispatched reports.
func (e *core) FlushDispatch(topic string) {
	t, err := e.topic(topic)
	if err != nil {
		return
	}
	deadline := e.env.Now().Add(flushWait)
	if !e.dispatcher.Passed(t.acceptedEnd.Load()) {
		t.want()
		e.dispatcher.FlushTo(t.acceptedEnd.Load(), deadline)
	}
	t.flushLetters(deadline)
}

// noteAccepted raises t.acceptedEnd to a WAL sequence number.
func (t *topic) noteAccepted(end uint64) {
	for old := t.acceptedEnd.Load(); old < end; old = t.acceptedEnd.Load() {
		t.acceptedEnd.CompareAndSwap(old, end)
	}
}

// CountHere is [Engine.Count] for this node's partitions, without the wait.
func (e *core) CountHere(topic string) (total Counts, err error) {
	if !e.gate.enter() {
		return Counts{}, ErrClosed
	}
	defer e.gate.leave()
	t, err := e.durableTopic(topic)
	if err != nil {
		return Counts{}, err
	}
	for _, p := range t.partitions() {
		if err := t.whyRefused(); err != nil && p.here() {
			return Counts{}, err
		}
		if !p.phase().HasFiles() {
			continue
		}
		c, err := p.count()
		if isRefusal(err) {
			return Counts{}, err
		}
		total.Add(c) // zero if the partition has just left or ended
	}
	return total, nil
}

func (p *partition) count() (c Counts, err error) {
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
func (p *partition) countUnread(log *segment.Log, from, end int64) (delayed, repeats int64) {
	p.queue.mu.Lock()
	shift := p.shift
	p.queue.mu.Unlock()
	wallMs := p.topic.engine.env.Wall().UnixMilli()
	from = max(from, end-maxCountedRecords)
	for offset, bytes := end-1, 0; offset >= from && bytes < maxCountedBytes; offset-- {
		rec, err := log.View(offset)
		if err != nil {
			break
		}
		bytes += rec.Size()
		distance, _ := rec.Fields.Verdict()
		switch ms := rec.Fields.DelayMs(); {
		case distance > 0 && p.topic.info.Ordered:
			repeats++
		case ms > 0 && shift.Local(rec.CommittedMs)+ms > wallMs:
			delayed++
		}
	}
	return delayed, repeats
}

// mayHaveStoredLeases reports whether a partition without a lease table may yet honour a handle.
// One that was closed as idle has no lease. It requires p.queue.mu.
func (p *partition) mayHaveStoredLeases() bool {
	return p.tracked() && (!p.phase().HasFiles() || p.leasesRead != p.arrivals)
}

func (p *partition) arrival() uint8 {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	return p.arrivals
}

// noteNoLeases records that the files of the given arrival have no stored lease.
func (p *partition) noteNoLeases(arrival uint8) {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	if arrival == p.arrivals {
		p.leasesRead = arrival
	}
}

// resumeLeases prepares a closed partition for a repeat of a call that returned errLedgerClosed,
// and returns an error if the caller must repeat it later. In a cluster the call may come from a
// handler that must not wait for the disk.
func (p *partition) resumeLeases() error {
	e := p.topic.engine
	if e.opts.Cluster != nil {
		e.trackers.want(p)
		return errLedgerClosed
	}
	_, _, err := p.openTracker()
	switch {
	case errors.Is(err, errRetired), errors.Is(err, ErrNotPlaced): // its files are gone, or to come
		return ErrLeaseGone
	case transient(err): // it has been closed again, which the repeat finds out
		return nil
	}
	return err
}
