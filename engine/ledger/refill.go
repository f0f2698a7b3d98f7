package ledger

import (
	"math"
	"slices"
)

// Only some of the open messages are in memory. The others are in the log at and above the mark, or
// in runs, and each of these sources is sorted by time. A refill reads a few entries from the
// source whose next entry is due first.
//
// The ledger does no I/O itself. [Ledger.NextRefill] says what to read. The caller reads it without
// holding the lock that guards the ledger, one refill at a time, and passes the result to Intake,
// Load or SetKeys.

// Refill says what to read next.
type Refill struct {
	Run   Run   // the run to read from its cursor; zero for the log
	From  int64 // the offset to read the log from
	Limit int   // the maximum number of records or entries
	Keys  bool  // read the records of [Ledger.Unkeyed] instead, for [Ledger.SetKeys]
}

// FromLog reports whether the source is the log.
func (r Refill) FromLog() bool { return r.Run.Count == 0 && !r.Keys }

// lookahead is the length of the ready queue at which an eager refill stops. Any further due
// messages stay in the log, where they need no entries.
func (l *Ledger) lookahead() int { return l.capacity / lookaheadPart }

// lookaheadPart is the ratio of a ledger's capacity to its lookahead.
const lookaheadPart = 8

// step is the size of a refill. It is small enough for the records to stay in the read cache until
// they are delivered.
func (l *Ledger) step() int { return min(l.lookahead(), 256) }

// DyingLimit is the number of dying entries at which refills stop. Dying entries cannot be spilled.
// Without the limit, a dead-letter topic that is unavailable would let them fill the memory.
const DyingLimit = 1 << 16

// maxWaiting returns the number of waiting and held entries at which the intake stops (L6).
func (l *Ledger) maxWaiting() int {
	if l.order != nil {
		return MaxOrdered
	}
	return max(2*l.capacity, l.overflow)
}

// IsFull reports whether the intake has stopped for lack of room.
func (l *Ledger) IsFull() bool { return l.waiting()+l.held() >= l.maxWaiting() }

// Limit names a bound on memory that keeps the intake from reaching later messages (L6).
type Limit string

// Values of Limit. They are part of the HTTP API.
const (
	LimitLookahead Limit = "lookahead"      // MaxOrdered
	LimitLines     Limit = "fair_backlog"   // MaxDue or Share.Due, with no line that can be spilled
	LimitDying     Limit = "dying_messages" // DyingLimit
)

// AtLimit returns the limit that keeps the ledger from reading further, or "" if there is none, or
// if nothing is left to read. hw is the log's high watermark.
func (l *Ledger) AtLimit(hw int64) Limit {
	switch {
	case !l.scheduler.hasUnread(hw):
	case len(l.dying) >= DyingLimit:
		return LimitDying
	case l.order != nil && l.IsFull():
		return LimitLookahead
	case l.scheduler.roomInLines() <= 0 && !l.shouldSpillLine() && !l.isSpillingLine():
		return LimitLines
	}
	return ""
}

// NextRefill returns the refill that should precede the next Take, if any. If eager is set, it also
// asks for one whenever the ready queue is short. hw is the log's high watermark.
func (l *Ledger) NextRefill(hw int64, eager bool) (r Refill, needed bool) {
	return l.scheduler.nextRefill(hw, eager)
}

// nextRefill reads only a little ahead of the consumers, because the sources are already in the
// order of delivery.
func (s dueTimeScheduler) nextRefill(hw int64, eager bool) (r Refill, needed bool) {
	l := s.l
	full := l.IsFull()
	r, dueMs := l.oldestSource(hw, full)
	if full {
		if len(l.ready) > 0 {
			return r, false
		}
		// The memory is full of entries that cannot be delivered, which must not block a due entry
		// in a run. Load just one, since the next Take removes it from the queue again.
		r.Limit = min(r.Limit, 1)
	}
	if r.Limit == 0 || len(l.dying) >= DyingLimit { // L6
		return r, false
	}

	if len(l.ready) == 0 {
		return r, true
	}
	short := len(l.ready) < l.lookahead()
	// In an ordered topic with few keys, the ready queue is always short, because each key has at
	// most one entry in it. Reading far ahead would only fill the memory and the journal with held
	// entries.
	if eager && short && l.held() < l.capacity {
		return r, true
	}

	// Messages that keep failing can keep the ready queue long, while older messages wait in the
	// log or in a run. Allow one refill of those for each refill's worth of Takes. They then
	// neither starve nor flood the memory.
	older := dueMs < l.ready[0].dueMs
	hasRoom := short || l.taken >= l.step()
	return r, older && hasRoom
}

// oldestSource returns a refill from the source whose next entry is due first, and a lower bound on
// that entry's due time. The refill is zero if no source has anything due. If full is set the log
// is not considered, because its records may be delayed and would then stay in memory.
func (l *Ledger) oldestSource(hw int64, full bool) (r Refill, dueMs int64) {
	dueMs = math.MaxInt64
	if l.mark < hw && !full {
		r = Refill{From: l.mark, Limit: int(min(int64(l.step()), hw-l.mark))}
		dueMs = l.arrivedMs
	}
	if run := l.earliest; run != nil && run.NextMs <= l.nowMs && run.NextMs < dueMs {
		r = Refill{Run: run.Run, Limit: l.step()}
		dueMs = run.NextMs
	}
	return r, dueMs
}

// Arrival is what the intake needs to know about a record.
type Arrival struct {
	AgeMs   int64 // time since its commit
	DelayMs int64
	Key     Key // 0 unless the topic is ordered
	Line    Key // 0 unless it is fair
	// Unread is set if the record could not be read. Its age is unknown, so it says nothing about
	// the records after it.
	Unread bool
	// Settled is set if only a tombstone is left of the record.
	Settled bool
	// Duplicate is set if the record repeats the one at the earlier offset Original.
	Duplicate bool
	Original  int64
}

// Intake makes entries for the records at consecutive offsets from r.From, and raises the mark. The
// ages must have been computed no later than the last Advance, or a delay could end early.
func (l *Ledger) Intake(r Refill, arrivals []Arrival) {
	if r.From != l.mark {
		return // retention has moved the mark
	}
	l.taken = 0
	wasReady := len(l.ready)
	for _, a := range arrivals {
		arrivedMs := l.nowMs
		if !a.Unread {
			l.arrivedMs = max(l.arrivedMs, l.nowMs-max(a.AgeMs, 0))
			arrivedMs = l.arrivedMs
		}
		e := Entry{Offset: l.mark, DueMs: arrivedMs, ArrivedMs: arrivedMs, Key: a.Key, Line: a.Line}
		l.mark++
		if a.DelayMs > 0 {
			e.DueMs += a.DelayMs + 2 // the age and the clock may each be rounded by 1 ms
			e.ArrivedMs = e.DueMs - 1
		}
		switch {
		case a.Settled || l.isSettled(e.Offset):
			// The message was settled before the intake reached it, so it needs no entry.
		case a.Duplicate:
			l.observe(Change{Kind: Duplicate, Entry: e, NowMs: l.nowMs, Original: a.Original})
		default:
			l.admit(e)
			if e.DueMs > l.nowMs {
				l.changed(Delayed, e)
			}
		}
	}

	// Take will add the records that became ready to the traffic, so add only the others here.
	becameReady := len(l.ready) - wasReady
	l.traffic += len(arrivals) - becameReady
}

// Load takes the due entries from the result of [ReadRun] for r, and advances the run's cursor.
// Like Intake, it ignores a refill that has become obsolete.
func (l *Ledger) Load(r Refill, entries []Entry) {
	run := l.loadable(r.Run)
	if run == nil {
		return
	}
	l.taken = 0
	run.moved = true

	for i, e := range entries {
		// ReadRun returns one entry beyond the limit, only so that NextMs can be set from it.
		run.NextMs, run.nextOffset = e.DueMs, e.Offset
		if i == r.Limit || (e.DueMs > l.nowMs && !l.isKeyed(run.Key)) {
			break
		}
		run.Cursor++
		if run.counted && e.Offset < run.High {
			run.failed -= e.failed()
		}
		switch {
		case e.Offset >= run.High:
			// The log was truncated below this offset, so the entry no longer counts (L5).
		case e.Offset < l.oldest:
			l.lost++ // retention has removed it
		case !l.isSettled(e.Offset):
			l.touch(e.Offset)
			l.add(e)
		}
	}
	run.loaded = true
	l.indexRuns()
}

// Obsolete reports whether r's run has been merged or dropped, which explains a failure to read it.
func (l *Ledger) Obsolete(r Refill) bool { return l.loadable(r.Run) == nil }

// loadable returns the open run that still matches r, cursor included, or nil if there is none or
// it is being merged.
func (l *Ledger) loadable(r Run) *openRun {
	i := slices.IndexFunc(l.runs, func(have *openRun) bool {
		return have.Run == r && !have.merging
	})
	if i < 0 {
		return nil
	}
	return l.runs[i]
}

// openRun is a run that the ledger still needs.
type openRun struct {
	Run
	merging bool  // the pending spill is reading it
	moved   bool  // the cursor has changed since the last batch
	counted bool  // failed is known
	failed  int64 // how many of the remaining entries have failed before

	loaded     bool  // Load has read the entry at the cursor
	nextOffset int64 // the offset of that entry, or 0 until then
}

// next returns a lower bound on the slot of the entry at the cursor.
func (r *openRun) next() slot { return slot{r.NextMs, r.nextOffset} }

// indexRuns drops the exhausted runs and recomputes what is cached about the others.
func (l *Ledger) indexRuns() {
	before := len(l.runs)
	l.runs = slices.DeleteFunc(l.runs, func(r *openRun) bool { return r.Cursor >= r.Count })
	if len(l.runs) < before {
		l.needCheckpoint() // a batch cannot remove a run (L3)
	}

	l.runsLow = math.MaxInt64
	l.earliest = nil
	for _, r := range l.runs {
		l.runsLow = min(l.runsLow, r.Low)
		if r.merging || l.isKeyed(r.Key) {
			continue
		}
		if l.earliest == nil || r.NextMs < l.earliest.NextMs {
			l.earliest = r
		}
	}
	l.lines.indexRuns(l.runs, l.isKeyed)
}
