package ledger

import (
	"cmp"
	"slices"
)

// mergeWidth is the most runs that a spill merges into its new run, once the ledger has maxRuns.
const mergeWidth = 16

// Spill describes a run that [WriteRuns] is to write. A spill frees memory in three steps:
// [Ledger.BeginSpill] takes entries out of their queues, the caller writes the run without holding
// the ledger's lock, and [Ledger.EndSpill] drops the entries from memory. In between, the spill is
// pending: its entries are still part of the ledger's state, but cannot be taken.
type Spill struct {
	ID      uint64
	Entries []Entry // sorted by due time; empty for a recall or a regrouping
	Merge   []Run   // runs whose remaining entries go into the new one as well

	key      Key     // see [Run.Key]
	recall   []int64 // the offsets to leave out of the run, ascending; see BeginRecall
	recalled []Entry // their entries; only WriteRuns uses this field until EndSpill
	failed   []int64 // how many of each new run's entries have failed before; likewise

	moreIDs []uint64 // of the further runs that a regrouping writes; see regroup.go
}

// waiting returns the number of entries in the ready and delayed queues and in the pending spill.
// It leaves out the entries of lines, which have their own bound (L11).
func (l *Ledger) waiting() int {
	n := len(l.ready) + len(l.delayed)
	if l.spill != nil && !l.isSpillingLine() {
		n += len(l.spill.Entries)
	}
	return n
}

// InMemory returns the number of entries that are not in a run.
func (l *Ledger) InMemory() int { return len(l.open) + l.backlog.size() }

// maxRuns is the number of ordinary runs at which a spill starts to merge them. It bounds the
// memory for run descriptors (RTY-13). At the full capacity it is 1024, and those runs hold 4
// million entries.
func (l *Ledger) maxRuns() int { return max(l.capacity/8, 4) }

// NeedsSpill reports whether BeginSpill would return a spill.
func (l *Ledger) NeedsSpill() bool {
	return l.order == nil && l.spill == nil && (l.waiting() > l.capacity || l.shouldSpillLine())
}

// BeginSpill starts a spill of the entries that are due last, or of most of a fair ledger's longest
// line. It returns nil if no spill is needed.
func (l *Ledger) BeginSpill() *Spill {
	if !l.NeedsSpill() {
		return nil
	}
	if l.waiting() <= l.capacity {
		return l.beginLineSpill()
	}

	// Keep the capacity/2 entries that are due first. Every ready slot sorts before every delayed
	// one, and a sorted slice is a heap, so both queues can be cut from the sorted slots.
	slots := slices.Concat(l.ready, l.delayed)
	slices.SortFunc(slots, slot.compare)
	keep := l.capacity / 2
	due := min(len(l.ready), keep)
	l.ready = append(l.ready[:0], slots[:due]...)
	l.delayed = append(l.delayed[:0], slots[due:keep]...)
	l.tally = l.countDelayed()

	l.spill = &Spill{ID: l.random.Uint64(), Entries: make([]Entry, 0, len(slots)-keep)}
	for _, s := range slots[keep:] {
		l.spill.Entries = append(l.spill.Entries, l.open[s.offset].Entry)
	}
	if l.ordinaryRuns() >= l.maxRuns() {
		l.mergeSmallestRuns()
	}
	return l.spill
}

// mergeSmallestRuns adds the runs with the fewest remaining entries, which are the cheapest to
// rewrite, to the pending spill.
func (l *Ledger) mergeSmallestRuns() {
	slices.SortStableFunc(l.runs, func(a, b *openRun) int {
		return cmp.Compare(a.Count-a.Cursor, b.Count-b.Cursor)
	})
	ordinary := slices.DeleteFunc(slices.Clone(l.runs), func(r *openRun) bool { return l.isKeyed(r.Key) })
	for _, r := range ordinary[:min(mergeWidth, len(ordinary)/2)] {
		r.merging = true
		l.spill.Merge = append(l.spill.Merge, r.Run)
	}
	l.indexRuns()
}

// Bytes returns the size of the runs that s will produce, at most.
func (s *Spill) Bytes() int64 { return Run{Count: s.count()}.Size() }

// count returns the number of entries that s reads.
func (s *Spill) count() int64 {
	n := int64(len(s.Entries))
	for _, m := range s.Merge {
		n += m.Count - m.Cursor
	}
	return n
}

// EndSpill replaces the pending spill's entries and merged runs with the runs that WriteRuns
// returned. If WriteRuns failed, pass nil, and those entries and runs become available again.
func (l *Ledger) EndSpill(written []Run) {
	failed := len(written) == 0
	spill := l.spill
	l.spill = nil

	for _, e := range spill.Entries {
		_, open := l.open[e.Offset] // retention may have dropped it
		switch compact := l.backlog.find(e.Offset); {
		case compact != nil && failed:
			l.lines.add(e.Line, slot{e.DueMs, e.Offset})
		case compact != nil:
			l.backlog.remove(compact)
		case open && failed:
			l.add(e)
		default:
			delete(l.open, e.Offset)
		}
	}
	for _, r := range l.runs {
		if r.merging && !failed {
			r.Cursor = r.Count // exhausted, so indexRuns drops it
		}
		r.merging = false
	}
	if !failed {
		for i, r := range written {
			l.runs = append(l.runs, &openRun{Run: r, failed: spill.failed[i], counted: true})
		}
		l.needCheckpoint()
		for _, e := range spill.recalled {
			if !l.isSettled(e.Offset) {
				l.add(e)
			}
		}
	}
	l.indexRuns()
}

// Uses reports whether a run is part of the ledger or is being written.
func (l *Ledger) Uses(id uint64) bool {
	if l.spill != nil && (l.spill.ID == id || slices.Contains(l.spill.moreIDs, id)) {
		return true
	}
	return slices.ContainsFunc(l.runs, func(r *openRun) bool { return r.ID == id })
}
