package ledger

import (
	"cmp"
	"maps"
	"slices"

	"narad/env"
	"narad/internal/invariant"
)

// State is the persistent part of a ledger. A leased message is just open, unless its lease is
// durable.
type State struct {
	Mark    int64 // the next offset for the intake
	ClockMs int64 // the ledger's clock when the wall clock read WallMs
	WallMs  int64
	Entries []Entry // those that are not in a run
	Runs    []Run
	// Errors has the texts of the last failures of Entries, by offset. Other offsets are ignored.
	Errors map[int64]string
	Leases map[int64]Lease // the durable leases of Entries, likewise
}

// addEntry appends an entry of l with its error text and its durable lease, if it has them.
func (s *State) addEntry(l *Ledger, e Entry) {
	s.Entries = append(s.Entries, e)
	s.setError(e.Offset, l.errors[e.Offset])
	s.setLease(e.Offset, l.leases[e.Offset])
}

func (s *State) setLease(offset int64, lease Lease) {
	if lease.Nonce == 0 {
		return
	}
	if s.Leases == nil {
		s.Leases = map[int64]Lease{}
	}
	s.Leases[offset] = lease
}

func (s *State) setError(offset int64, text string) {
	if text == "" {
		return
	}
	if s.Errors == nil {
		s.Errors = map[int64]string{}
	}
	s.Errors[offset] = text
}

// Cut returns s without the offsets at or above end, for a log that ends there (L5). Run files stay
// as they are, because a lower [Run.High] hides their entries.
func (s State) Cut(end int64) State {
	s.Mark = min(s.Mark, end)
	isCut := func(e Entry) bool { return e.Offset >= end }
	s.Entries = slices.DeleteFunc(slices.Clone(s.Entries), isCut)
	s.Runs = slices.DeleteFunc(slices.Clone(s.Runs), func(r Run) bool { return r.Low >= end })
	for i := range s.Runs {
		s.Runs[i].High = min(s.Runs[i].High, end)
	}
	return s
}

// Batch is the difference between two states: the new mark and clock, the entries and runs that
// were added or changed, and the offsets whose entries were removed.
type Batch struct {
	State
	Settled []int64
}

func byOffset(a, b Entry) int { return cmp.Compare(a.Offset, b.Offset) }

// changes records what the next batch must contain.
type changes struct {
	// journaled is the mark of the last batch. Entries from there on are all new, so a message that
	// arrives and is acked between two batches is never written.
	journaled int64
	touched   []int64 // offsets below journaled whose entries have changed; may repeat
	altered   bool    // some entry, new or not, is no longer as the intake or the journal has it
	stale     bool    // the changes cannot be expressed as a batch

	storedMark int64 // the journal's; below journaled if New has started from the frontier
	// hasGap is set while an offset above the frontier is settled, as it has been since gapMs.
	hasGap bool
	gapMs  int64
}

// touch includes a changed or removed entry in the next batch. There is no offset to note for an
// entry that is new anyway, or if the next write is a checkpoint.
func (l *Ledger) touch(offset int64) {
	l.altered = true
	if offset >= l.journaled || l.stale {
		return
	}
	l.touched = append(l.touched, offset)
	if len(l.touched) > 4*l.capacity+l.InMemory() {
		l.needCheckpoint() // the journal has fallen behind, and the whole state is smaller
	}
}

// maxGapMs is how long an ack may wait for earlier ones, and still be left to the frontier. The
// committer's tick then comes on top of that wait, so a longer one would widen the ack window.
const maxGapMs = 10

// noteSettled is touch for an entry that has just been removed.
func (l *Ledger) noteSettled(offset int64) {
	switch {
	case offset < l.journaled, l.hasGap && l.nowMs-l.gapMs > maxGapMs:
		l.touch(offset)
	case !l.hasSettledAhead():
		l.hasGap = false
	case !l.hasGap:
		l.hasGap, l.gapMs = true, l.nowMs
	}
}

// hasSettledAhead reports whether an offset above the frontier may be settled.
func (l *Ledger) hasSettledAhead() bool { return int64(len(l.open)) < l.mark-(l.Frontier()+1) }

// needCheckpoint makes the next write a checkpoint.
func (l *Ledger) needCheckpoint() {
	l.stale = true
	l.touched = nil
}

// NeedsCheckpoint reports whether the changes must be taken with Checkpoint rather than Batch.
func (l *Ledger) NeedsCheckpoint() bool { return l.stale }

// Changed reports whether the state has changed since the last Batch or Checkpoint.
func (l *Ledger) Changed() bool {
	return l.stale || l.mark != l.journaled || len(l.touched) > 0 || len(l.unstored) > 0 ||
		slices.ContainsFunc(l.runs, func(r *openRun) bool { return r.moved })
}

// maxImplied bounds how far the journal's mark falls behind while it omits changes. Whoever reads a
// closed ledger has to search the log from that mark, and a lost consumer.ahead repeats from it.
const maxImplied = 4096

// IsImplied reports whether recovery would derive all changes since the last Batch or Checkpoint
// from the log and the frontier (L10). That is the usual case: messages arrive, and are acked in
// order.
func (l *Ledger) IsImplied() bool {
	if l.stale || l.altered || len(l.unstored) > 0 || len(l.runs) > 0 {
		return false
	}
	return !l.hasSettledAhead() && l.mark-l.storedMark <= maxImplied
}

// Snapshot returns the current state, with the entries in no particular order. wallMs must have
// been read no earlier than now.
func (l *Ledger) Snapshot(now env.Instant, wallMs int64) State {
	s := State{
		Mark:    l.mark,
		ClockMs: l.clockAt(now),
		WallMs:  wallMs,
		Entries: make([]Entry, 0, l.InMemory()),
	}
	for _, e := range l.open { // order-free: sorted when encoded, outside the caller's lock
		s.addEntry(l, e.Entry)
	}
	s.Entries = l.backlog.appendTo(s.Entries, 0)
	for _, r := range l.runs {
		s.Runs = append(s.Runs, r.Run)
	}
	return s
}

// Checkpoint is like Snapshot, and makes the result the base of the next Batch.
func (l *Ledger) Checkpoint(now env.Instant, wallMs int64) State {
	l.resetChanges()
	clear(l.unstored)
	return l.Snapshot(now, wallMs)
}

// Batch returns the changes since the last Batch or Checkpoint. NeedsCheckpoint must be false.
func (l *Ledger) Batch(now env.Instant, wallMs int64) Batch {
	for offset := range l.unstored { // order-free: touched is sorted before its use
		if offset < l.journaled { // an early batch may have had the entry without its lease
			l.touched = append(l.touched, offset)
		}
	}
	clear(l.unstored)
	return l.EarlyBatch(now, wallMs)
}

// EarlyBatch is like Batch, but leaves new leases to the next Batch. It is for saving a change that
// [Ledger.TakeLeaseChanged] has reported. If it stored more leases, their ends would need early
// batches in turn, and a busy partition would sync without a pause.
func (l *Ledger) EarlyBatch(now env.Instant, wallMs int64) Batch {
	invariant.Check(!l.stale, "ledger: a batch holds every change since the last one (L2)")
	b := Batch{State: State{Mark: l.mark, ClockMs: l.clockAt(now), WallMs: wallMs}}

	// The entries that earlier batches cover, and that have changed since.
	slices.Sort(l.touched)
	for _, offset := range slices.Compact(l.touched) {
		if e, open := l.open[offset]; open {
			b.addEntry(l, e.Entry)
		} else if held := l.backlog.find(offset); held != nil {
			b.addEntry(l, l.backlog.expand(*held))
		} else {
			b.Settled = append(b.Settled, offset)
		}
	}

	// The entries that the intake has made since.
	for offset := max(l.journaled, l.low); offset < l.mark; offset++ {
		if e, open := l.open[offset]; open {
			b.addEntry(l, e.Entry)
		}
	}
	b.Entries = l.backlog.appendTo(b.Entries, l.journaled)
	maps.DeleteFunc(b.Leases, func(offset int64, _ Lease) bool {
		_, unstored := l.unstored[offset]
		return unstored
	})

	for _, r := range l.runs {
		if r.moved {
			b.Runs = append(b.Runs, r.Run)
		}
	}
	l.resetChanges()
	return b
}

func (l *Ledger) resetChanges() {
	l.changes = changes{journaled: l.mark, storedMark: l.mark, touched: l.touched[:0]}
	for _, r := range l.runs {
		r.moved = false
	}
}
