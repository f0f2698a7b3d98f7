package ledger

import (
	"math"
	"time"
)

// scheduler makes the decisions in which a fair ledger differs from any other: where a due entry
// waits, which one is delivered next, and how far the intake reads ahead. A fair ledger has a
// fairScheduler (fair.go), and any other has a dueTimeScheduler.
type scheduler interface {
	// usesLine reports whether the due entries with the given [Entry.Line] wait in that line. If
	// not, they wait in the ready queue.
	usesLine(key Key) bool
	// roomInLines returns how many more due entries the ledger may take in before it must spill a
	// line. It can be negative.
	roomInLines() int

	// These implement the methods of [Ledger] with the same names.
	take() (offset int64, ok bool)
	next() (e Entry, ok bool)
	overdue() time.Duration
	available() int64
	weight() int
	nextRefill(hw int64, eager bool) (r Refill, needed bool)

	// hasUnread reports whether [Ledger.AtLimit] should consider anything as left to read. hw is
	// the log's high watermark.
	hasUnread(hw int64) bool
	// firstDueMs returns the due time that an entry with the given [Entry.Line] must precede to be
	// delivered first. It returns 0 or math.MaxInt64 if no entry is in the way.
	firstDueMs(key Key) int64
	// longestOverdueMs is [Stats.OverdueMs], but may leave out the entries in the backlog.
	longestOverdueMs() int64
}

// dueTimeScheduler delivers the entries in the order of their due times, from the ready queue. Its
// nextRefill is in refill.go.
type dueTimeScheduler struct{ l *Ledger }

func (dueTimeScheduler) usesLine(Key) bool { return false }

func (dueTimeScheduler) roomInLines() int { return math.MaxInt }

func (s dueTimeScheduler) take() (offset int64, ok bool) {
	l := s.l
	if len(l.ready) == 0 {
		return 0, false
	}
	l.taken++
	l.traffic++
	return l.ready.pop().offset, true
}

func (s dueTimeScheduler) next() (e Entry, ok bool) {
	if len(s.l.ready) == 0 {
		return Entry{}, false
	}
	return s.l.open[s.l.ready[0].offset].Entry, true
}

func (s dueTimeScheduler) overdue() time.Duration {
	e, ok := s.next()
	if !ok {
		return 0
	}
	return time.Duration(s.l.overdueMs(e)) * time.Millisecond
}

func (s dueTimeScheduler) available() int64 { return int64(len(s.l.ready)) }

func (dueTimeScheduler) weight() int { return 1 }

func (s dueTimeScheduler) hasUnread(hw int64) bool { return s.l.mark < hw }

func (s dueTimeScheduler) firstDueMs(Key) int64 {
	e, _ := s.next()
	return e.DueMs
}

func (s dueTimeScheduler) longestOverdueMs() int64 { return s.overdue().Milliseconds() }
