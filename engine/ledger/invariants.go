package ledger

import (
	"math"
	"slices"

	"narad/internal/invariant"
	"narad/internal/record"
)

// A ledger's entries come from files, which may have been copied from another node. A bad file must
// not crash the process, so the assertions about entries are never enabled in production.

// Taken implements [inflight.Ledger]. It takes time linear in the pending spill.
func (l *Ledger) Taken() int {
	n := l.InMemory() - l.held() - len(l.ready) - l.lines.due - len(l.delayed) - len(l.dying)
	if l.spill != nil {
		for _, e := range l.spill.Entries {
			if l.Has(e.Offset) { // retention may have dropped it
				n--
			}
		}
	}
	return n
}

// verifyOpen asserts that an offset whose lease ends has an entry.
func (l *Ledger) verifyOpen(offset int64) {
	_, open := l.open[offset]
	invariant.Check(open, "ledger: a leased offset has an entry (L1)")
}

// auditSize estimates the cost of verify, which makes several map lookups for each entry.
func (l *Ledger) auditSize() int { return 4*l.InMemory() + len(l.errors) + len(l.runs) }

// verify asserts the invariants in the package comment that concern memory.
func (l *Ledger) verify() {
	invariant.Check(l.low <= l.mark, "ledger: the frontier is below the mark (L1)")
	invariant.Check(l.journaled <= l.mark, "ledger: the mark never decreases (L2)")
	for offset, e := range l.open { // order-free: assertions
		invariant.Check(e.Offset == offset && offset < l.mark,
			"ledger: no offset at or above the mark has an entry (L1)")
		invariant.Check(!l.isSettled(offset), "ledger: a settled offset has no entry (L1)")
	}
	l.verifyQueue(l.ready, true)
	l.verifyQueue(l.delayed, false)
	invariant.Check(l.tally == l.countDelayed(), "ledger: the delayed entries are counted")
	for _, offset := range l.dying {
		invariant.Check(l.open[offset].Dying != 0 && l.policy.MaxDeliveries > 0,
			"ledger: a dying entry has a reason and a dead-letter topic")
	}
	for offset := range l.leases { // order-free: assertions
		l.verifyOpen(offset)
	}
	for offset, text := range l.errors { // order-free: assertions
		invariant.Check(offset >= l.oldest && len(text) <= record.MaxError,
			"ledger: error texts are short, and go with their messages (L8)")
	}
	l.verifyRuns()
	if l.order != nil {
		l.verifyKeys()
	}
	l.verifyLines()
}

// verifyLines asserts L11.
func (l *Ledger) verifyLines() {
	ls, leases := l.lines, map[Key]int{}
	invariant.Check(l.IsFair() || ls.isEmpty(), "ledger: only a fair ledger has lines (L11)")
	for _, e := range l.open { // order-free: a count
		if e.holdsPlace {
			leases[e.Line]++
		}
	}
	due, eligible := 0, 0
	for key, ln := range ls.byKey { // order-free: assertions
		for i, s := range ln.due {
			e := l.entry(s.offset)
			invariant.Check(!s.before(ln.due[(i-1)/2]), "ledger: a line is a heap")
			invariant.Check(e.Line == key && e.DueMs == s.dueMs && e.DueMs <= l.nowMs && !l.mustDie(e),
				"ledger: a line has due entries of its key (L11)")
		}
		invariant.Check(ln.leases == leases[key], "ledger: a key's leases are counted (L11)")
		invariant.Check((ln.turn != nil) == (ls.allowed(ln) > 0),
			"ledger: exactly the eligible lines take turns (L11)")
		delete(leases, key)
		due += len(ln.due)
		eligible += min(ls.allowed(ln), 1)
	}
	invariant.Check(len(leases) == 0 && due == ls.due && eligible == ls.turns.Len(),
		"ledger: the lines are counted")
}

// verifyKeys asserts L9.
func (l *Ledger) verifyKeys() {
	held := 0
	for _, k := range l.order.keys { // order-free: assertions
		for _, offset := range k.offsets {
			if l.IsHeld(offset) {
				held++
				continue
			}
			l.verifyOpen(offset)
		}
		invariant.Check(!l.IsHeld(k.offsets[0]) || l.awaitsRevival(k),
			"ledger: the lowest offset of a key is active (L9)")
	}
	invariant.Check(held == l.order.held, "ledger: the held entries are counted")

	for _, s := range slices.Concat(l.ready, l.delayed) {
		if k := l.order.keys[l.open[s.offset].Key]; k != nil {
			invariant.Check(k.offsets[0] == s.offset,
				"ledger: only the lowest offset of a key is queued (L9)")
		}
	}
	next := map[Key]int64{}
	for _, offset := range l.dying {
		key := l.open[offset].Key
		k := l.order.keys[key]
		invariant.Check(k == nil || offset < k.offsets[0], "ledger: a dying entry holds no key (L9)")
		invariant.Check(key == 0 || offset >= next[key], "ledger: a key's entries die in order (L9)")
		next[key] = offset + 1
	}
}

// verifyQueue asserts that q is a heap of deliverable entries, all due or all not yet due.
func (l *Ledger) verifyQueue(q queue, due bool) {
	limit := l.policy.MaxDeliveries
	for i, s := range q {
		invariant.Check(!s.before(q[(i-1)/2]), "ledger: a queue is a heap")
		invariant.Check((s.dueMs <= l.nowMs) == due, "ledger: exactly the due entries are ready")
		e, open := l.open[s.offset]
		invariant.Check(open && e.DueMs == s.dueMs, "ledger: a queued offset has its entry (L1)")
		invariant.Check(e.Dying == 0 && (limit == 0 || e.Failures < limit),
			"ledger: a queued entry has a delivery left")
		_, leased := l.leases[s.offset]
		invariant.Check(!leased && !e.offered, "ledger: a queued entry is not leased")
	}
}

func (l *Ledger) verifyRuns() {
	low := int64(math.MaxInt64)
	for _, r := range l.runs {
		low = min(low, r.Low)
		invariant.Check(r.Cursor < r.Count, "ledger: an exhausted run is dropped")
		invariant.Check(r.High <= l.mark, "ledger: a run lies below the mark (L1)")
		if r.merging {
			invariant.Check(l.spill != nil, "ledger: only a pending spill merges runs")
		} else if !l.isKeyed(r.Key) {
			invariant.Check(l.earliest != nil && l.earliest.NextMs <= r.NextMs,
				"ledger: the run that is due first is known")
		}
	}
	invariant.Check(l.runsLow == low, "ledger: the lowest offset in a run is known")
}
