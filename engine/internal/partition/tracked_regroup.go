package partition

import (
	"time"

	"narad/engine/ledger"
)

// A search by offset reads all runs that span the offset. Where there are many, this file has the
// ledger regroup them (see regroup.go in package ledger), so that a list, an action or a receipt
// costs the same however large the backlog is. It only saves work: after a failure, the search
// reads the runs as they are, and reports any damage itself.

const (
	// regroupAfter is the number of searches at crowded offsets from which a regrouping pays. One
	// look at a message therefore writes nothing.
	regroupAfter = 3
	// maxRegroupTime is the time after which a call leaves further regrouping to the next.
	maxRegroupTime = 500 * time.Millisecond
)

// prepareSearch regroups the runs over an offset that an operator is about to search for, if that
// is worthwhile. t may be nil.
func (t *tracker) prepareSearch(offset int64) {
	if t == nil || !t.noteSearch(offset) {
		return
	}
	p := t.p
	p.queue.mu.Lock()
	table := p.queue.table
	p.queue.mu.Unlock()
	// Each regrouping is saved before the next. That frees the space of the old runs, and keeps a
	// replicated partition's acks from queueing behind many new ones.
	deadline := p.shared.env.Now().Add(maxRegroupTime)
	for t.regroup(offset) && p.durability.saveNow(table, t, nil) && p.shared.env.Now() < deadline {
	}
}

// noteSearch counts a search for an offset, and reports whether a regrouping should precede it.
func (t *tracker) noteSearch(offset int64) (worthwhile bool) {
	t.p.queue.mu.Lock()
	defer t.p.queue.mu.Unlock()
	if !t.ledger.IsCrowded(offset) {
		return false
	}
	t.crowdedSearches++
	return t.crowdedSearches >= regroupAfter
}

// regroup does one regrouping at an offset, and reports whether it has replaced any runs.
func (t *tracker) regroup(offset int64) (replaced bool) {
	p := t.p
	// One at a time on a node bounds their buffers and open files. Waiting for the turn would let
	// one partition's slow disk hold up the others.
	if p.shared.trackers.regrouping.Swap(true) {
		return false
	}
	defer p.shared.trackers.regrouping.Store(false)
	t.listing.Lock()
	defer t.listing.Unlock()
	t.spilling.Lock()
	defer t.spilling.Unlock()

	var s *ledger.Spill
	t.onLedger(func(l *ledger.Ledger) {
		if !p.mayBeCopied() { // the target would have to copy the new runs too
			s = l.BeginRegroup(offset)
		}
	})
	if replaced = s != nil && t.finishSpill(s) == nil; !replaced {
		p.queue.mu.Lock()
		t.crowdedSearches = 0
		p.queue.mu.Unlock()
	}
	return replaced
}
