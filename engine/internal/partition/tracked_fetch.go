package partition

import (
	"errors"
	"slices"

	"narad/engine/ledger"
	"narad/engine/private"
	"narad/env"
	"narad/env/vfs"
	"narad/segment"
)

// A receipt or an operator's request can refer to any open message. The message's ledger entry may
// be in memory, may have been spilled to a run, or may not exist yet because the intake has not
// reached its record. Only an entry in memory can be changed, so the code in this file brings it
// there first.

// errNoRoom reports a ledger that is full and cannot spill.
var errNoRoom = errors.New("the ledger has no room")

// fetch takes one step towards bringing the entries of some sorted offsets into memory: it recalls
// them from runs, advances the intake, or spills other entries to make room. It returns the offsets
// that it has found to have no entry, which means that they are settled. It requires t.spilling, so
// that no other task moves the entries out of memory again.
func (t *tracker) fetch(log *segment.Log, offsets []int64, deadline env.Instant) (settled []int64, err error) {
	var spilled []int64
	var runs []ledger.Run
	var refill ledger.Refill
	var spill *ledger.Spill
	attached := t.onLedger(func(l *ledger.Ledger) {
		if slices.ContainsFunc(offsets, l.Has) {
			return // one of the entries has reached memory since the caller looked
		}
		below, _ := slices.BinarySearch(offsets, l.Mark())
		next, hasRoom := l.RefillTo(offsets[len(offsets)-1])
		if !hasRoom {
			next, hasRoom = l.RefillTo(offsets[0])
		}
		switch {
		case t.p.halted():
			err = private.ErrFrozen
		case below > 0:
			spilled, runs = offsets[:below], l.RunsOver(offsets[0], offsets[below-1]+1)
		case hasRoom:
			refill = next
		default:
			if spill = l.BeginSpill(); spill == nil {
				err = errNoRoom
			}
		}
	})
	switch {
	case !attached:
		err = segment.ErrClosed
	case spilled != nil:
		return t.recall(runs, spilled, deadline)
	case spill != nil:
		err = t.p.explainDamage(t.finishSpill(spill))
	case refill.Limit > 0:
		err = t.intake(log, refill) // the ledger ignores it if another refill gets there first
		t.p.wake()
	}
	return nil, err
}

// recall moves the entries of some sorted offsets into memory, by rewriting their runs without
// them. It returns the offsets that are in no run, or nil if it stopped before it had searched all
// runs. It requires t.spilling.
func (t *tracker) recall(runs []ledger.Run, offsets []int64, deadline env.Instant) (missing []int64, _ error) {
	p := t.p
	missing = slices.Clone(offsets)
	for _, r := range runs {
		wanted := between(missing, r.Low, r.High)
		if len(wanted) == 0 {
			continue
		}
		var found []int64
		err := t.inDir(func(dir vfs.Dir) (err error) {
			found, err = r.Find(dir, wanted)
			return err
		})
		if err != nil && p.hasDropped([]ledger.Run{r}) {
			return nil, nil // the run has been loaded and removed meanwhile, so look again
		}
		if err != nil {
			return nil, p.explainDamage(err)
		}
		if len(found) == 0 {
			continue
		}
		var s *ledger.Spill
		if t.onLedger(func(l *ledger.Ledger) { s = l.BeginRecall(r.ID, found...) }); s == nil {
			return nil, nil
		}
		if err := t.finishSpill(s); err != nil || p.shared.env.Now() > deadline {
			return nil, p.explainDamage(err)
		}
		missing = slices.DeleteFunc(missing, func(offset int64) bool {
			_, recalled := slices.BinarySearch(found, offset)
			return recalled
		})
	}
	return missing, nil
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
