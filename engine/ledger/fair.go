package ledger

import (
	"cmp"
	"math"
	"slices"
	"time"

	"narad/env"
)

// In a fair topic, a key with many messages must not delay the other keys. So a due entry waits in
// the line of its key, and Take serves the lines round-robin (lines.go). Ledger.ready holds only
// the due entries whose keys are unknown, because they come from an ordinary run or were made
// before the topic became fair. The next refill reads their keys from the log, before it reads
// anything else.
//
// A key can get its turn only once the intake has reached its message, which may lie behind a flood
// of another key's messages. So the intake reads ahead without waiting for consumers. When the
// lines are full, it makes room by spilling most of the longest line to a keyed run, which holds
// entries of that key only (LIM-04). A keyed run is loaded when its line needs it, and is never
// merged, because a merged run has no key. If the topic stops being fair, its keyed runs are
// treated as ordinary ones.
//
// The files store the keys, but neither the order of the turns nor the keys' token buckets.
//
// fairScheduler makes the decisions that are particular to a fair ledger. Ledger.lines exists in
// every ledger, and stays empty unless that scheduler is in use. So code that counts the entries in
// lines, or removes some, works the same way for every kind of topic.

// Keyless is the [Entry.Line] of the messages without a key.
const Keyless Key = math.MaxUint64

// LineOf returns the [Entry.Line] for a message's key. Two keys with the same hash share one line,
// and so their turns and their limits.
func LineOf(key []byte) Key { return cmp.Or(KeyOf(key), Keyless) }

// fairScheduler serves the keys in turn, from Ledger.lines. Its methods that bound the memory are
// in fair_memory.go.
type fairScheduler struct{ l *Ledger }

func (fairScheduler) usesLine(key Key) bool { return key != 0 }

func (s fairScheduler) take() (offset int64, ok bool) {
	l := s.l
	if offset, ok = l.lines.take(); ok {
		l.open[offset] = openEntry{Entry: l.unpack(offset), holdsPlace: true}
		l.traffic++
	}
	return offset, ok
}

func (s fairScheduler) next() (e Entry, ok bool) {
	ln := s.l.lines.first()
	if ln == nil {
		return Entry{}, false
	}
	return s.l.entry(ln.due[0].offset), true
}

func (s fairScheduler) overdue() time.Duration {
	ln := s.l.lines.first()
	if ln == nil {
		return 0
	}
	return s.l.now.Sub(ln.since)
}

func (s fairScheduler) available() int64 { return int64(s.l.lines.available()) }

func (s fairScheduler) weight() int { return s.l.lines.eligibleWeight() }

// firstDueMs considers only the entry's own line. If its key is not known yet, that could be any.
func (s fairScheduler) firstDueMs(key Key) int64 {
	if key != 0 {
		return s.l.lines.byKey[key].firstDueMs()
	}
	ms := int64(math.MaxInt64)
	for _, ln := range s.l.lines.byKey { // order-free: a minimum
		ms = min(ms, ln.firstDueMs())
	}
	return ms
}

// longestOverdueMs looks at the first entry of every line, whether or not the line is eligible.
func (s fairScheduler) longestOverdueMs() (ms int64) {
	for _, ln := range s.l.lines.byKey { // order-free: a maximum
		if len(ln.due) == 0 {
			continue
		}
		if e, open := s.l.open[ln.due[0].offset]; open {
			ms = max(ms, s.l.overdueMs(e.Entry))
		}
	}
	return ms
}

// IsFair reports whether the policy makes keys take turns.
func (l *Ledger) IsFair() bool {
	_, fair := l.scheduler.(fairScheduler)
	return fair
}

// setFairness applies [Policy.Fair], and replaces the scheduler if the topic has become fair or has
// stopped being fair. The runs are then indexed again, because only a fair ledger has keyed runs.
func (l *Ledger) setFairness(f *Fairness) {
	switch {
	case f != nil && l.IsFair():
		l.lines.set(*f)
	case f != nil:
		l.scheduler, l.backlog.fair = fairScheduler{l}, true
		l.lines.set(*f)
		l.indexRuns()
	case l.IsFair():
		l.scheduler = dueTimeScheduler{l}
		l.dissolveLines()
		l.indexRuns()
	}
}

// dissolveLines moves the entries of all lines to the ready queue, and forgets the keys' leases and
// tokens. The ready queue may exceed the bound of L6 until the next spill.
func (l *Ledger) dissolveLines() {
	for _, s := range l.lines.removeIf(func(slot) bool { return true }) {
		l.ready.push(s)
	}
	for offset, e := range l.open { // order-free: each entry is updated on its own
		e.holdsPlace = false
		l.open[offset] = e
	}
	for _, e := range l.backlog.appendTo(nil, 0) {
		l.open[e.Offset] = openEntry{Entry: e}
	}
	l.backlog = backlog{}
	l.lines = newLines(l.lines.bounds, l.now, l.lines.servedSince)
}

// isKeyed reports whether an entry with the given [Entry.Line], or a run with the given [Run.Key],
// belongs to a line.
func (l *Ledger) isKeyed(key Key) bool { return l.scheduler.usesLine(key) }

// makeReady queues a due entry that is stored already.
func (l *Ledger) makeReady(line Key, s slot) {
	if l.isKeyed(line) {
		l.lines.add(line, s)
	} else {
		l.ready.push(s)
	}
}

// tryAdmitToLine puts a new entry into its line and stores it in the backlog. It returns false, and
// does nothing, unless the ledger is fair and the entry is due, has a known key and fits the
// backlog.
func (l *Ledger) tryAdmitToLine(e Entry) bool {
	if !l.isKeyed(e.Line) || e.DueMs > l.nowMs || !l.backlog.tryAppend(e) {
		return false
	}
	l.lines.add(e.Line, slot{e.DueMs, e.Offset})
	return true
}

// seizeFromLine is Seize for an entry that waits in a line.
func (l *Ledger) seizeFromLine(offset int64) bool {
	if !l.lines.remove(l.entry(offset).Line, offset) {
		return false
	}
	l.open[offset] = openEntry{Entry: l.unpack(offset)}
	return true
}

// placeOf returns the key against whose concurrency limit an offset's lease counts, or 0.
func (l *Ledger) placeOf(offset int64) Key {
	// A line exists while it has leases, so without lines every ack is spared the lookup.
	if l.lines.isEmpty() || !l.open[offset].holdsPlace {
		return 0
	}
	return l.open[offset].Line
}

// vacate stops counting an ended lease against its key's concurrency limit. key is what placeOf
// returned while the lease existed.
func (l *Ledger) vacate(key Key) {
	if key != 0 {
		l.lines.leaseEnded(key)
	}
}

// Refund is called after the Release of an offset that no consumer has received. In a fair ledger,
// the offset's key gets back the turn that it used. Several offsets must be refunded in the reverse
// order of their Takes.
func (l *Ledger) Refund(offset int64) {
	l.lines.refund(l.open[offset].Line, offset)
}

// dropLinesBelow removes the offsets below oldest from the lines, and stops counting their leases.
// It must be called before their entries are removed from l.open.
func (l *Ledger) dropLinesBelow(oldest int64) {
	l.lines.removeIf(func(s slot) bool { return s.offset < oldest })
	var keys []Key
	for offset, e := range l.open { // order-free: sorted below
		if offset < oldest && e.holdsPlace {
			keys = append(keys, e.Line)
		}
	}
	slices.Sort(keys)
	for _, key := range keys {
		l.vacate(key)
	}
}

// Unkeyed returns the offsets whose keys the caller must read for a [Refill] with Keys set, in the
// order of their due times.
func (l *Ledger) Unkeyed(r Refill) (offsets []int64) {
	slices.SortFunc(l.ready, slot.compare) // a sorted slice is a heap
	for _, s := range l.ready[:min(r.Limit, len(l.ready))] {
		offsets = append(offsets, s.offset)
	}
	return offsets
}

// SetKeys moves entries into their lines. keys has the [Entry.Line] for offsets that Unkeyed
// returned. An offset that has left the ready queue since then is ignored.
func (l *Ledger) SetKeys(keys map[int64]Key) {
	if !l.IsFair() {
		return // the policy changed while the caller was reading
	}
	slices.SortFunc(l.ready, slot.compare)
	l.ready = slices.DeleteFunc(l.ready, func(s slot) bool {
		key, found := keys[s.offset]
		if found {
			e := l.open[s.offset]
			e.Line = key
			l.open[s.offset] = e
			l.lines.add(key, s)
		}
		return found
	})
	l.traffic += len(keys)
}

// IsPacing reports whether some key's token bucket may not be full at now. The buckets are not
// stored, so closing the ledger and opening it again would forget the tokens that the key has used.
func (l *Ledger) IsPacing(now env.Instant) bool {
	ls := l.lines
	return ls.Interval > 0 && now < ls.lastTake.Add(ls.Interval+ls.Burst)
}
