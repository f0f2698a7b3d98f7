package partition

import (
	"errors"
	"fmt"
	"slices"

	"narad/engine/event"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/engine/routing"
	"narad/env"
	"narad/inflight"
	"narad/internal/record"
	"narad/segment"
)

// Deleting an idempotent message frees its ID for reuse (MSG-06). Every replica and every later
// owner detects duplicates from the log alone, so the deletion is appended to the log as a record;
// see [record.DeletionOf].
//
// That record must be durable before the message is settled. Otherwise, after a crash in between,
// the retried call would report the message as gone while its ID was still taken. But neither a
// worker nor the dead-letter topic may get the message while the record is being written, or a
// message that lives on would have lost its ID. Such a deletion therefore has three steps: it
// withholds its messages from delivery, appends the record, and only then settles them.

var errWithheld = fmt.Errorf("%w: another request is deleting the message", private.ErrUnavailable)

// isWithheld reports whether an offset is about to be deleted. A consume that reserves such an
// offset does not deliver it, and leaves the lease in place for the deletion to end. It requires
// q.mu.
func (q *queueState) isWithheld(offset int64) bool {
	return q.tracker != nil && q.tracker.withheld[offset] != nil
}

// deleteAndFreeIDs deletes the pending messages, some of which have IDs.
func (a *namedAction) deleteAndFreeIDs() {
	named := slices.Clone(a.pending)
	a.forPending(a.withhold)
	withheld := slices.DeleteFunc(named, func(i int) bool { return a.results[i].Err != nil })
	defer a.endWithholding(withheld)

	if a.freeIDs(withheld) != nil {
		for _, i := range withheld {
			a.results[i].Err = private.ErrNotSaved
		}
		return
	}
	a.p.shared.env.Point("engine: deletion logged, not settled")
	a.pending, a.deadline = slices.Clone(withheld), a.p.shared.env.Now().Add(2*maxActTime)
	a.forPending(a.apply)
	// The IDs are free now, so no result may claim that nothing has changed.
	for _, i := range withheld {
		switch r := &a.results[i]; {
		case errors.Is(r.Err, private.ErrNotOpen): // retention or an old receipt removed it first
			r.Err = nil
		case r.Err != nil:
			r.Err = private.ErrNotSaved
		}
	}
}

// withhold is the step that keeps a message from consumers, if apply could delete it now.
func (a *namedAction) withhold(offset int64, _ env.Instant) (inflight.Nonce, error) {
	t := a.tracker
	switch l := t.ledger; {
	case l.IsFar(offset) && a.table.CanRemove(offset) && a.farWithheld < a.table.RemovalsLeft():
		a.farWithheld++
	case !l.Has(offset):
		return 0, ErrOutOfReach
	case l.IsDying(offset) && !l.IsHeld(offset):
		return 0, errDying
	}
	if t.withheld == nil {
		t.withheld = map[int64]*namedAction{}
	}
	t.withheld[offset] = a
	return 0, nil
}

// endWithholding gives the messages that could not be deleted back to the consumers.
func (a *namedAction) endWithholding(withheld []int) {
	effect, _ := a.p.onTable(func(table *inflight.Table) (effect inflight.Effect) {
		for _, i := range withheld {
			offset := a.Names[i].Offset
			delete(a.tracker.withheld, offset)
			if lease, leased := table.Lookup(offset); leased && table == a.table {
				effect |= a.p.releaseLocked(lease, event.CauseRelease)
			}
		}
		return effect
	})
	a.p.act(effect)
}

// freeIDs durably appends a deletion record for those of the named messages that have IDs.
func (a *namedAction) freeIDs(indexes []int) error {
	var offsets []int64
	for _, i := range indexes {
		if a.hasID[i] {
			offsets = append(offsets, a.Names[i].Offset)
		}
	}
	if len(offsets) == 0 {
		return nil
	}
	records := []segment.Record{{Fields: record.DeletionOf(offsets)}}
	_, err := a.p.Commit(routing.Commit{At: a.p.Address(), Records: records})
	return err
}

// passDeletionRecords settles the deletion records from an offset on. They would otherwise count as
// waiting messages until the intake reached them. Only the counts depend on this, so it ignores
// errors.
func (a *namedAction) passDeletionRecords(from int64) {
	t := a.tracker
	t.spilling.Lock()
	defer t.spilling.Unlock()
	for offset, end := from, a.log.HighWatermark(); offset < end; offset++ {
		rec, _ := a.log.View(offset)
		for rec.IsTombstone() && a.needsIntake(t.ledger, offset) {
			_, err := t.fetch(a.log, []int64{offset}, a.deadline)
			if err != nil || a.p.shared.env.Now() > a.deadline {
				return
			}
		}
	}
}

// needsIntake reports whether the intake must advance to settle the deletion record at offset. If
// the record is too far beyond the mark for that, needsIntake instead settles it in the lease
// table, provided that the table has room.
func (a *namedAction) needsIntake(l *ledger.Ledger, offset int64) (needed bool) {
	_ = a.p.onServed(func(table *inflight.Table, _ env.Instant) inflight.Effect {
		switch {
		case table != a.table || offset < l.Mark() || table.IsSettled(offset):
		case !l.IsFar(offset):
			needed = true
		case table.CanRemove(offset):
			l.Inherit(offset)
			return table.Remove(offset)
		}
		return 0
	})
	return needed
}
