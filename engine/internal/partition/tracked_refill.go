package partition

import (
	"errors"

	"narad/engine/event"
	"narad/engine/ledger"
	"narad/segment"
)

// A ledger creates an entry for a record only after reading it, because the record's fields may
// delay it or mark it as a duplicate. A refill gives the ledger more entries, either by reading new
// records from the log (the intake) or by loading entries from a run.
//
// A consume that needs entries does the refill itself. A message is therefore available as soon as
// it is committed, and its record is in the cache for the delivery. A background job also refills
// ahead of the consumers, and works through long stretches of delayed records.

const (
	// maxRefills bounds the refills of one consume, or of one partition's turn in the background.
	maxRefills = 16
	// maxRefillBytes ends a refill early if its records are large.
	maxRefillBytes = 1 << 20
)

var (
	// errRefill reports that the ledger must be refilled before it can choose an offset.
	errRefill = errors.New("the ledger needs a refill")
	// errWouldBlock reports a refill that was left to another task, which wakes the pump
	// afterwards.
	errWouldBlock = errors.New("the ledger is being refilled")
)

// refillMode says who is refilling.
type refillMode struct {
	eager bool // see [ledger.Ledger.NextRefill]
	// quick is set by the pump, which serves all topics and must not be held up by one. A quick
	// refill gives up if another refill is running.
	quick bool
}

// refillFor refills the ledger for a consume, and returns how many more refills that consume may
// do. With none left it takes what there is.
func (p *Partition) refillFor(via event.Handout, left int) (int, error) {
	t := p.tracker()
	if t == nil {
		return left - 1, nil
	}
	_, err := t.refill(refillMode{quick: via == event.HandoutPump})
	left--
	if err == errWouldBlock {
		left = 0
	}
	if left == 0 {
		t.refillJob.Request() // the background task finishes what this consume cannot
	}
	if err == errWouldBlock || IsTransient(err) { // the next attempt reopens the log
		return left, nil
	}
	return left, err
}

// refillAhead refills until the ledger has enough due entries, and reports whether it gave up
// before that.
func (t *tracker) refillAhead(quick bool) (more bool, err error) {
	for range maxRefills {
		more, err = t.refill(refillMode{eager: true, quick: quick})
		if !more || err != nil {
			break
		}
	}
	if err == errWouldBlock || IsTransient(err) {
		return false, nil // the timer comes back to it
	}
	return more, err
}

// refill does one refill, and reports whether the ledger needed it.
func (t *tracker) refill(mode refillMode) (needed bool, err error) {
	if !mode.quick {
		t.refilling.Lock()
	} else if !t.refilling.TryLock() {
		return false, errWouldBlock
	}

	var log *segment.Log
	var r ledger.Refill
	t.onLedger(func(l *ledger.Ledger) {
		log = t.p.log
		if log != nil && !t.p.halted() {
			r, needed = l.NextRefill(log.HighWatermark(), mode.eager)
		}
	})
	switch {
	case needed && r.Keys:
		err = t.readKeys(log, r)
	case needed && r.FromLog():
		err = t.intake(log, r)
	case needed:
		err = t.load(log, r)
	}
	t.refilling.Unlock()

	refilled := needed && err == nil
	if refilled || !mode.quick {
		t.p.wake() // the pump may have given up because this refill held the lock
	}
	return needed, err
}

// intake reads the records at the mark and hands them to the ledger.
func (t *tracker) intake(log *segment.Log, r ledger.Refill) (err error) {
	p := t.p
	p.queue.mu.Lock()
	shift := p.shift
	p.queue.mu.Unlock()
	wallMs := p.shared.env.Wall().UnixMilli()
	began := p.shared.env.Now()
	arrivals := make([]ledger.Arrival, 0, r.Limit)
	bytes, maxBytes := 0, p.shared.env.Limit(maxRefillBytes)
	for len(arrivals) < r.Limit && bytes < maxBytes {
		offset := r.From + int64(len(arrivals))
		var rec segment.Record
		var a ledger.Arrival
		rec, err = log.View(offset)
		if p.info.Ordered && isCorrupt(err) {
			break // see skipUnordered
		}
		if t.mayPassUnread(offset, err) {
			arrivals = append(arrivals, ledger.Arrival{Unread: true})
			err = nil
			continue
		}
		if err != nil {
			break
		}
		a.Original, a.Duplicate, err = p.isDuplicate(log, offset, &rec)
		if err != nil {
			break
		}
		a.AgeMs = wallMs - shift.Local(rec.CommittedMs)
		a.DelayMs = rec.Fields.DelayMs()
		a.Key, a.Line = p.orderKey(&rec), p.lineOf(&rec)
		a.Settled = rec.IsTombstone()
		arrivals = append(arrivals, a)
		bytes += rec.Size()
	}

	// The ages were computed from the clock before the reads, but the ledger subtracts them from
	// its current time. Add the time that the reads took, or a slow read would lengthen every
	// delay.
	readMs := p.shared.env.Now().Sub(began).Milliseconds()
	for i := range arrivals {
		arrivals[i].AgeMs += readMs
	}
	t.onLedger(func(l *ledger.Ledger) { l.Intake(r, arrivals) })
	if below, ok := errors.AsType[*segment.FloorError](err); ok {
		p.jump(below.Oldest)
		return nil
	}
	if len(arrivals) > 0 {
		return nil // the next refill meets the error again
	}
	if p.info.Ordered && isCorrupt(err) {
		t.skipUnordered(r.From, err)
		return nil
	}
	return err
}

// mayPassUnread reports whether the intake may move past a record whose read failed with err. It
// may if the record is corrupt, because the consume that reaches it will report and skip it. It
// also may if the record is already acked, because nothing will read it again.
func (t *tracker) mayPassUnread(offset int64, err error) bool {
	if isCorrupt(err) {
		return true
	}
	return IsRefusal(err) && t.isAcked(offset)
}

// isAcked reports whether a record that the intake has not passed is known to be settled.
func (t *tracker) isAcked(offset int64) bool {
	t.p.queue.mu.Lock()
	defer t.p.queue.mu.Unlock()
	return t.ledger.Inherited(offset)
}

// isCorrupt reports whether err reports a permanently unreadable record.
func isCorrupt(err error) bool {
	_, corrupt := errors.AsType[*segment.CorruptError](err)
	return corrupt
}

// load reads due entries from a run and hands them to the ledger.
func (t *tracker) load(log *segment.Log, r ledger.Refill) error {
	var entries []ledger.Entry
	dir, err := t.openDir()
	if err == nil {
		entries, err = ledger.ReadRun(dir, r.Run, r.Limit)
		dir.Close()
	}
	if oldest := log.Oldest(); err != nil && r.Run.High <= oldest {
		t.p.jump(oldest) // drops the run
	}

	// The ledger or the partition may have moved on during the read. Its result, or its error, then
	// no longer matters.
	current := false
	t.onLedger(func(l *ledger.Ledger) {
		current = !l.Obsolete(r) && t.p.Phase().HasFiles()
		if current && err == nil {
			l.Load(r, entries)
		}
	})
	if !current {
		return nil
	}
	return t.p.explainDamage(err)
}

// refillInBackground is one turn of refilling ahead of the consumers.
func (t *tracker) refillInBackground() {
	if t.p.tracker() != t || t.p.RefusedNow() != nil {
		return
	}
	_, err := t.p.Open() // a failed commit may have closed the log
	more := false
	if err == nil {
		more, err = t.refillAhead(false)
	}
	if err != nil {
		_ = t.p.NoteOutcome(err) // records a refusal
	} else if more {
		t.refillJob.Request()
	}
	if t.needsSpill() {
		t.spillJob.Request()
	}
}
