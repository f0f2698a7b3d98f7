package partition

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"narad/engine/event"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/inflight"
	"narad/internal/metastore"
	"narad/segment"
)

// Nothing is scheduled beyond its retention (RTY-03). A request that plainly asks for that is
// refused. No such check can see every message, because the retention may be lowered while one is
// in another node's WAL or in a parent. The promise is therefore kept by the owner, where segments
// are removed: the retention of a delayed or paused message counts from when it falls due.

// StrandablePause returns the pause that an action asks for, if retention could remove the message
// during it. It returns 0 for a nack in a topic with a delivery limit, where a pause that outlasts
// the retention leads to a dead letter. A release never leads to one, because it is not a failure.
func StrandablePause(settings *metastore.Topic, a private.Action) time.Duration {
	switch {
	case a.Op == private.OpReleaseAfter:
		return a.For
	case a.Op == private.OpNackAfter && settings.MaxDeliveries == 0:
		return a.For
	}
	return 0
}

// checkNotOverdue rejects a pause for a message that retention would not wait for again.
func (p *Partition) checkNotOverdue(h inflight.Handle, a private.Action) error {
	if StrandablePause(p.topic.Settings(), a) == 0 {
		return nil
	}
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	if t := p.queue.tracker; t == nil || !t.ledger.IsOverdue(h.Offset) {
		return nil
	}
	return fmt.Errorf("%w: the message is older than the retention of topic %s and cannot be "+
		"delayed again", private.ErrInvalid, p.key.Topic)
}

// keepScheduled returns the condition under which an expired segment stays: it has an open message
// that falls due at cutoff or later. It returns nil for a plain topic.
func (p *Partition) keepScheduled(log *segment.Log, cutoff int64) segment.Keep {
	if !p.tracked() {
		return nil
	}
	// No segment is removed until all have been asked about, so each search resumes after the last.
	var searched int64
	return func(end int64) (bool, error) {
		// If all of the segment is settled, the ledger's state does not matter.
		if v := p.View(); v.ConsumerKnown && v.Committed+1 >= end {
			p.heldReported = false
			return false, nil
		}
		mark, kept, err := p.ledgerAwaits(end, cutoff)
		if err == nil && !kept {
			kept, err = p.logAwaits(log, max(mark, searched, log.Oldest()), end, cutoff)
		}
		if err == nil && !kept {
			searched = end
		}
		if kept && !p.heldReported {
			p.shared.emit(event.RetentionHeld{Key: p.key, Below: end})
		}
		p.heldReported = kept
		return kept, err
	}
}

// ledgerAwaits searches the ledger, open or closed, and returns its mark. A damaged ledger is an
// error, so nothing is removed until it is repaired.
func (p *Partition) ledgerAwaits(end, cutoff int64) (mark int64, found bool, err error) {
	sh := p.shared
	dir, err := sh.root.OpenDir(p.path())
	if err != nil {
		return 0, false, err
	}
	defer dir.Close()
	var stored storedLedger
	open := false
	if t := p.tracker(); t != nil {
		open = t.onLedger(func(l *ledger.Ledger) {
			stored.State = l.Snapshot(sh.env.Now(), sh.env.Wall().UnixMilli())
		})
	}
	if !open {
		if stored, err = p.readLedger(dir); err != nil {
			sh.trackers.want(p) // opening it discards a damaged ledger that has nothing open
			return 0, false, err
		}
	}
	found, err = stored.Awaits(dir, end, cutoff)
	if _, damaged := errors.AsType[*ledger.DamageError](err); damaged && p.hasDropped(stored.Runs) {
		return 0, true, nil // the next round reads the current runs
	}
	return stored.Mark, found, p.explainDamage(err)
}

// hasDropped reports whether the open ledger no longer uses one of the runs, whose file may
// therefore be gone.
func (p *Partition) hasDropped(runs []ledger.Run) (dropped bool) {
	if t := p.tracker(); t != nil {
		t.onLedger(func(l *ledger.Ledger) {
			dropped = slices.ContainsFunc(runs, func(r ledger.Run) bool { return !l.Uses(r.ID) })
		})
	}
	return dropped
}

// logAwaits searches the records in [from, end), which the intake has not reached because of a
// backlog or because the ledger is closed.
func (p *Partition) logAwaits(log *segment.Log, from, end, cutoff int64) (bool, error) {
	p.queue.mu.Lock()
	shift := p.shift
	p.queue.mu.Unlock()
	awaited := func(offset int64) (bool, error) {
		rec, err := log.View(offset)
		if isCorrupt(err) {
			return false, nil
		}
		delayMs := rec.Fields.DelayMs()
		return delayMs > 0 && shift.Local(rec.CommittedMs)+delayMs >= cutoff, err
	}

	// Try the record that the last round found, which saves reading the segment every round.
	if last := p.lastDelayed; from <= last && last < end {
		if found, err := awaited(last); found || err != nil {
			return found, err
		}
	}
	for offset := from; offset < end; offset++ {
		if p.shared.gate.IsClosed() {
			return false, segment.ErrClosed
		}
		if found, err := awaited(offset); found || err != nil {
			p.lastDelayed = offset
			return found, err
		}
	}
	return false, nil
}
