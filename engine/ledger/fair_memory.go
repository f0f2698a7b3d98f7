package ledger

import (
	"cmp"
	"math"
	"math/bits"
)

// A fair ledger reads ahead of its consumers, so its lines need a bound of their own (L11). This
// file decides when the intake continues, and when a line is spilled or loaded.

// MaxDue is the number of due entries at which the intake of a fair ledger stops, unless it can
// spill a line.
const MaxDue = 1 << 17

// lineCost is the memory that a line itself takes, measured in due entries.
const lineCost = 4

// fairBounds limits the memory and the runs of a fair ledger. The figures in parentheses are the
// values for MaxDue and a large share.
type fairBounds struct {
	due   int // the most entries in all lines; an empty line counts as one
	share int // see [Share.Due]

	long int // a line with more entries in memory may be spilled (256)
	keep int // how many of a key's entries stay in memory after a spill (64)
	runs int // the most keyed runs (1,024)
	// turns is the number of eligible lines at which the intake stops (8,192). With that many, most
	// keys are unique, and reading further would only use memory.
	turns int
}

// fairBoundsFor scales the bounds for [Options.MaxDue] and [Share.Due].
func fairBoundsFor(due, share int) fairBounds {
	due, share = max(cmp.Or(due, MaxDue), 32), max(cmp.Or(share, math.MaxInt32), 32)
	// Round the share down to a power of two. The share varies all the time, and each change of
	// long makes setBounds recount the lines.
	room := min(due, 1<<(bits.Len(uint(share))-1))
	return fairBounds{
		due: due, share: share,
		long: min(max(room/32, 4), maxLong), keep: min(max(room/128, 2), keyedStep),
		runs: max(due/128, 4), turns: max(due/16, 8),
	}
}

// maxLong is the highest value of fairBounds.long, so a longer line may always be spilled. More
// than MaxDue/maxLong keys can fill the memory without any line being that long, and the intake
// then stops. A lower value would not serve more keys, because their small spills would soon reach
// the limit on keyed runs.
const maxLong = 4 * keyedStep

// keyedStep is the most entries that a line loads from a keyed run at once. A line must be able to
// load even while the lines are full, so each keyed run can add that many entries beyond the bound
// (L11).
const keyedStep = 64

func (s fairScheduler) roomInLines() int {
	l, ls := s.l, s.l.lines
	room := min(ls.bounds.due-ls.due-ls.empty, ls.bounds.share-ls.cost()) - len(l.ready)
	if l.isSpillingLine() {
		room -= len(l.spill.Entries)
	}
	return room
}

// hasUnread also counts an ordinary run that is due, because it may hold keys that have no line.
func (s fairScheduler) hasUnread(hw int64) bool {
	l := s.l
	hasDueRun := l.earliest != nil && l.earliest.NextMs <= l.nowMs
	return l.mark < hw || hasDueRun
}

// nextRefill reads as far ahead as the bounds allow, whether or not the caller is eager.
func (s fairScheduler) nextRefill(hw int64, _ bool) (r Refill, needed bool) {
	l := s.l
	if len(l.ready) > 0 {
		return Refill{Keys: true, Limit: l.step()}, true
	}
	if len(l.dying) >= DyingLimit { // L6
		return r, false
	}
	if run := l.lines.runToLoad(); run != nil {
		// The journal lacks the offset of a run's next entry, so in a batch with one due time that
		// entry seems to be first. Only look at it, or the line would grow at every opening.
		if !run.loaded && len(l.lines.byKey[run.Key].due) > 1 {
			return Refill{Run: run.Run}, true
		}
		return Refill{Run: run.Run, Limit: l.lines.bounds.keep}, true
	}

	full := l.IsFull() // the ready queue is empty, so this counts delayed entries
	eligible := l.lines.turns.Len()
	if s.roomInLines() <= 0 || eligible >= l.lines.bounds.turns || (full && eligible > 0) {
		return r, false
	}
	r, _ = l.oldestSource(hw, full)
	return r, r.Limit > 0
}

func (l *Ledger) isSpillingLine() bool { return l.spill != nil && l.isKeyed(l.spill.key) }

// ordinaryRuns returns the number of runs that belong to no line.
func (l *Ledger) ordinaryRuns() (n int) {
	for _, r := range l.runs {
		if !l.isKeyed(r.Key) {
			n++
		}
	}
	return n
}

// shouldSpillLine reports whether the lines are full, and a spill could make room.
func (l *Ledger) shouldSpillLine() bool {
	if l.scheduler.roomInLines() > 0 || l.lines.long == 0 {
		return false
	}
	keyedRuns := len(l.runs) - l.ordinaryRuns()
	return keyedRuns < l.lines.bounds.runs
}

// beginLineSpill is BeginSpill for the longest line.
func (l *Ledger) beginLineSpill() *Spill {
	key, slots := l.lines.cutLongest()
	l.spill = &Spill{ID: l.random.Uint64(), Entries: make([]Entry, 0, len(slots)), key: key}
	for _, s := range slots {
		l.spill.Entries = append(l.spill.Entries, l.entry(s.offset))
	}
	return l.spill
}
