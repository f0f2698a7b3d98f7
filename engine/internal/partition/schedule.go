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

// Retention must not remove a message that is still waiting for its delay or backoff to end
// (RTY-03). A request that asks for a delay beyond the retention is refused. But that check cannot
// cover every message, because the retention may be lowered while a message is still in another
// node's WAL or in a parent topic. So the partition's owner enforces the rule when it removes
// segments: the retention of a message that is delayed or in backoff counts from when it falls due.

// StrandableBackoff returns the backoff that an action asks for, if retention could remove the
// message during it, and otherwise 0. The result is 0 for a nack in a topic with a delivery limit,
// because a backoff that outlasts the retention sends the message to the dead-letter topic. A
// release is not a failure, so it never has that way out.
func StrandableBackoff(settings *metastore.Topic, a private.Action) time.Duration {
	switch {
	case a.Op == private.OpReleaseAfter:
		return a.For
	case a.Op == private.OpNackAfter && settings.MaxDeliveries == 0:
		return a.For
	}
	return 0
}

// checkNotOverdue rejects a further backoff for a message that has already outlived its retention,
// because retention would not wait for the message again.
func (p *Partition) checkNotOverdue(h inflight.Handle, a private.Action) error {
	if StrandableBackoff(p.topic.Settings(), a) == 0 {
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

// keepScheduled returns the function that tells retention to keep an expired segment. A segment
// stays if it has an open message that falls due at cutoff or later. The due times in the ledger
// may be undoneMs too early. The result is nil for a plain topic.
func (p *Partition) keepScheduled(log *segment.Log, cutoff, undoneMs int64) segment.Keep {
	if !p.tracked() {
		return nil
	}
	// The log asks about each expired segment in order before it removes any. searched lets each
	// search start where the last one ended.
	var searched int64
	return func(end int64) (bool, error) {
		// If all of the segment is settled, the ledger's state does not matter.
		if v := p.View(); v.ConsumerKnown && v.Committed+1 >= end {
			p.heldReported = false
			return false, nil
		}
		mark, kept, err := p.ledgerAwaits(end, cutoff-undoneMs)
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

// ledgerAwaits reports whether the ledger, open or closed, has an entry below end that falls due at
// cutoff or later. It also returns the ledger's mark. A damaged ledger is an error, so nothing is
// removed until it is repaired.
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

// logAwaits reports whether a record in [from, end) has a delay that ends at cutoff or later. It
// covers the records that have no ledger entry yet, because of a backlog or because the ledger is
// closed.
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
