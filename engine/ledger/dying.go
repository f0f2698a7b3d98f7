package ledger

import (
	"slices"

	"narad/internal/record"
)

// An entry is dying from its last failure until its dead letter is durable.

// causeOfDeath returns why a message that has just failed must be dead-lettered, or 0.
func (l *Ledger) causeOfDeath(e Entry, rejected bool) record.Reason {
	p := l.policy
	switch {
	case p.MaxDeliveries == 0:
		return 0
	case rejected:
		return record.Rejected
	case e.Failures >= p.MaxDeliveries:
		return record.MaxDeliveries
	}
	return 0
}

// MaxDying is the most entries that Dying returns.
const MaxDying = 1000

// Dying returns up to limit entries that wait for the dead-letter topic, in the order in which they
// should be forwarded.
func (l *Ledger) Dying(limit int) (entries []Entry) {
	for _, offset := range l.dying[:min(limit, MaxDying, len(l.dying))] {
		entries = append(entries, l.open[offset].Entry)
	}
	return entries
}

// Forwarded is called once messages are durable on their way to the dead-letter topic. It settles
// those of the offsets that are still dying, and returns their entries. offsets must be sorted, and
// come from Dying.
func (l *Ledger) Forwarded(offsets []int64) (settled []Entry) {
	settled = l.takeDying(offsets)
	for _, e := range settled {
		l.Settle(e.Offset)
	}
	return settled
}

// Postpone is for messages that could not be forwarded, and would otherwise fill every result of
// Dying. It moves those of the offsets that are still dying behind the other dying entries. The
// later dying entries of their keys move with them, so that each key stays in order. offsets must
// be sorted, and come from Dying.
func (l *Ledger) Postpone(offsets []int64) {
	var postponed []int64
	keys := map[Key]bool{}
	l.dying = slices.DeleteFunc(l.dying, func(offset int64) bool {
		key := l.open[offset].Key
		if _, found := slices.BinarySearch(offsets, offset); !found && !keys[key] {
			return false
		}
		keys[key] = key != 0
		postponed = append(postponed, offset)
		return true
	})
	l.dying = append(l.dying, postponed...)
}

// takeDying removes the offsets from l.dying, and returns the entries of those that were in it.
func (l *Ledger) takeDying(offsets []int64) (taken []Entry) {
	// The offsets come from Dying, so they are among the first MaxDying entries of a list that may
	// be much longer. Search only those, and close the gaps by moving the remaining ones towards
	// the tail, so that the tail need not be copied.
	n := min(MaxDying, len(l.dying))
	kept := slices.DeleteFunc(l.dying[:n], func(offset int64) bool {
		_, found := slices.BinarySearch(offsets, offset)
		if found {
			taken = append(taken, l.open[offset].Entry)
		}
		return found
	})
	copy(l.dying[len(taken):], kept)
	l.dying = l.dying[len(taken):]
	return taken
}
