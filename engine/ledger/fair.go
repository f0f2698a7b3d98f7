package ledger

import (
	"cmp"
	"math"
	"math/bits"
	"slices"

	"narad/env"
)

// In a fair ledger, a due entry waits in the line of its key (lines.go), and Take serves the keys
// in turn. Ledger.ready has only the due entries whose keys are unknown, because they come from an
// ordinary run or are older than the setting. A refill reads their records before anything else.
//
// A key can get its turn only once the intake has reached its message. So the intake does not wait
// for consumers, and makes room by spilling the longest line to a keyed run (LIM-04). That is never
// merged, and is loaded when its line needs it. To a ledger that is not fair it is an ordinary run.
//
// The files store the keys, but no turn and no pacer.

// Keyless is the [Entry.Line] of the messages without a key.
const Keyless Key = math.MaxUint64

// LineOf returns the [Entry.Line] for a message's key. Two keys with one hash share their turns and
// their limits.
func LineOf(key []byte) Key { return cmp.Or(KeyOf(key), Keyless) }

// MaxDue is the number of due entries at which the intake of a fair ledger stops, unless it can
// spill a line.
const MaxDue = 1 << 17

// lineCost is the memory of a line, in due entries.
const lineCost = 4

// fairBounds are the limits of a fair ledger. The figures are those for MaxDue and an ample share.
type fairBounds struct {
	due   int // a line without entries counts as one
	share int // see [Share.Due]

	long int // a line with more entries in memory may be spilled; 256
	keep int // how many of a key's entries stay in memory after a spill; 64
	runs int // the most keyed runs; 1,024
	// 8,192 eligible lines. Beyond that most keys are unique, and reading on would only use memory.
	turns int
}

// fairBoundsFor scales the bounds for [Options.MaxDue] and [Share.Due].
func fairBoundsFor(due, share int) fairBounds {
	due, share = max(cmp.Or(due, MaxDue), 32), max(cmp.Or(share, math.MaxInt32), 32)
	// A power of two, so that the lines are rarely recounted as the share varies.
	room := min(due, 1<<(bits.Len(uint(share))-1))
	return fairBounds{
		due: due, share: share,
		long: min(max(room/32, 4), maxLong), keep: min(max(room/128, 2), keyedStep),
		runs: max(due/128, 4), turns: max(due/16, 8),
	}
}

// maxLong is the length above which a line may always be spilled. The lines of more than
// MaxDue/maxLong keys can fill the memory without any of them being that long. A lower value would
// not help more keys, because their small spills would soon use up the keyed runs.
const maxLong = 4 * keyedStep

// keyedStep is the most entries that a line loads at once. Each keyed run can have that many in
// memory, even beyond the bound.
const keyedStep = 64

// IsFair reports whether the policy makes keys take turns.
func (l *Ledger) IsFair() bool { return l.lines != nil }

// Weight returns how many leases the ledger grants before every eligible key has had a turn. That
// is 1 unless it is fair.
func (l *Ledger) Weight() int {
	if l.lines == nil {
		return 1
	}
	sum := l.lines.turns.Len()
	for key, weight := range l.lines.Weights { // order-free: a sum
		if ln := l.lines.byKey[key]; ln != nil && ln.turn != nil {
			sum += weight - 1
		}
	}
	return sum
}

// setFairness applies [Policy.Fair].
func (l *Ledger) setFairness(f *Fairness) {
	switch {
	case f != nil && l.lines != nil:
		l.lines.set(*f)
	case f != nil:
		l.lines, l.backlog.fair = newLines(*f, l.fairBounds, l.now, l.servedSince), true
		l.indexRuns()
	case l.lines != nil:
		l.dissolveLines()
		l.indexRuns()
	}
}

// dissolveLines makes a fair ledger an ordinary one. The next spill brings it within L6.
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
	l.lines, l.backlog = nil, backlog{}
}

// makeReady queues a due entry that is stored already.
func (l *Ledger) makeReady(line Key, s slot) {
	if l.lines != nil && line != 0 {
		l.lines.add(line, s)
	} else {
		l.ready.push(s)
	}
}

// tryAdmitToLine stores and queues an entry that is new to a fair ledger, if the backlog can hold
// it.
func (l *Ledger) tryAdmitToLine(e Entry) bool {
	if l.lines == nil || e.Line == 0 || e.DueMs > l.nowMs || !l.backlog.tryAppend(e) {
		return false
	}
	l.lines.add(e.Line, slot{e.DueMs, e.Offset})
	return true
}

// takeInTurn is Take for a fair ledger.
func (l *Ledger) takeInTurn() (offset int64, ok bool) {
	if offset, ok = l.lines.take(); ok {
		l.open[offset] = openEntry{Entry: l.unpack(offset), holdsPlace: true}
		l.traffic++
	}
	return offset, ok
}

// seizeFromLine is Seize for an entry that waits in a line.
func (l *Ledger) seizeFromLine(offset int64) bool {
	if l.lines == nil || !l.lines.remove(l.entry(offset).Line, offset) {
		return false
	}
	l.open[offset] = openEntry{Entry: l.unpack(offset)}
	return true
}

// placeOf returns the key for which an offset's lease counts, or 0.
func (l *Ledger) placeOf(offset int64) Key {
	if l.lines == nil || !l.open[offset].holdsPlace {
		return 0
	}
	return l.open[offset].Line
}

// vacate frees the place of a lease that has ended. key is what placeOf returned before that.
func (l *Ledger) vacate(key Key) {
	if key != 0 {
		l.lines.leaseEnded(key)
	}
}

// Refund follows the Release of an offset that no consumer has got. In a fair ledger its key gets
// the turn back. Refund several in the reverse order of their takes.
func (l *Ledger) Refund(offset int64) {
	if l.lines != nil {
		l.lines.refund(l.open[offset].Line, offset)
	}
}

// dropLinesBelow removes the offsets below oldest from the lines. Their entries must still be in
// l.open.
func (l *Ledger) dropLinesBelow(oldest int64) {
	if l.lines == nil {
		return
	}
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

// inLines returns the number of entries that wait in lines.
func (l *Ledger) inLines() int {
	if l.lines == nil {
		return 0
	}
	return l.lines.due
}

// roomInLines returns how many more due entries the ledger may take in. It can be negative.
func (l *Ledger) roomInLines() int {
	if l.lines == nil {
		return math.MaxInt
	}
	ls := l.lines
	room := min(ls.bounds.due-ls.due-ls.empty, ls.bounds.share-ls.cost()) - len(l.ready)
	if l.isSpillingLine() {
		room -= len(l.spill.Entries)
	}
	return room
}

func (l *Ledger) isSpillingLine() bool { return l.spill != nil && l.isKeyed(l.spill.key) }

// isKeyed reports whether a run with the given key belongs to a line.
func (l *Ledger) isKeyed(key Key) bool { return l.lines != nil && key != 0 }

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
	return l.roomInLines() <= 0 && l.lines.long > 0 && len(l.runs)-l.ordinaryRuns() < l.lines.bounds.runs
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

// nextFairRefill is NextRefill for a fair ledger, which is always eager.
func (l *Ledger) nextFairRefill(hw int64) (r Refill, needed bool) {
	if len(l.ready) > 0 {
		return Refill{Keys: true, Limit: l.step()}, true
	}
	if len(l.dying) >= DyingLimit { // L6
		return r, false
	}
	if run := l.lines.runToLoad(); run != nil {
		return Refill{Run: run.Run, Limit: l.lines.bounds.keep}, true
	}

	full := l.IsFull() // of delayed entries
	eligible := l.lines.turns.Len()
	if l.roomInLines() <= 0 || eligible >= l.lines.bounds.turns || (full && eligible > 0) {
		return r, false
	}
	r, _ = l.oldestSource(hw, full)
	return r, r.Limit > 0
}

// Unkeyed returns the offsets whose keys a [Refill] asks for, oldest first.
func (l *Ledger) Unkeyed(r Refill) (offsets []int64) {
	slices.SortFunc(l.ready, slot.compare) // a sorted slice is a heap
	for _, s := range l.ready[:min(r.Limit, len(l.ready))] {
		offsets = append(offsets, s.offset)
	}
	return offsets
}

// SetKeys takes the [Entry.Line] of some offsets from Unkeyed, and ignores those that have moved
// on.
func (l *Ledger) SetKeys(keys map[int64]Key) {
	if l.lines == nil {
		return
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

// IsPacing reports whether a key's pacer may not be full at now. A new ledger would not know that.
func (l *Ledger) IsPacing(now env.Instant) bool {
	ls := l.lines
	return ls != nil && ls.Interval > 0 && now < ls.lastTake.Add(ls.Interval+ls.Burst)
}

// firstDueIn returns a lower bound on the due times in a line, or in all lines for the key 0.
func (l *Ledger) firstDueIn(key Key) (ms int64) {
	first := func(ln *line) int64 {
		ms := int64(math.MaxInt64)
		if ln != nil && len(ln.due) > 0 {
			ms = ln.due[0].dueMs
		}
		if ln != nil && ln.run != nil {
			ms = min(ms, ln.run.NextMs)
		}
		return ms
	}
	if ms = first(l.lines.byKey[key]); key == 0 {
		for _, ln := range l.lines.byKey { // order-free: a minimum
			ms = min(ms, first(ln))
		}
	}
	return ms
}

// linesOverdueMs returns how long the first entry of any line has been due. It leaves out those in
// the backlog, which knows its own oldest.
func (l *Ledger) linesOverdueMs() (ms int64) {
	for _, ln := range l.lines.byKey { // order-free: a maximum
		if len(ln.due) == 0 {
			continue
		}
		if e, open := l.open[ln.due[0].offset]; open {
			ms = max(ms, l.overdueMs(e.Entry))
		}
	}
	return ms
}

// Wait is what the first message of a line waits for.
type Wait int

// Values of Wait.
const (
	WaitTurn  Wait = iota // its turn, or a consumer
	WaitPlace             // the key's concurrency
	WaitToken             // the key's rate
)

func (ls *lines) waitOf(ln *line) Wait {
	switch {
	case ln.turn != nil:
		return WaitTurn
	case ls.places(ln) == 0:
		return WaitPlace
	}
	return WaitToken
}

// KeysWaitFor returns the limit that holds back the lines, or WaitTurn if one is eligible or all
// are empty. Of two limits it names the one that ends by itself.
func (l *Ledger) KeysWaitFor() (wait Wait) {
	if l.inLines() == 0 || l.lines.first() != nil {
		return WaitTurn
	}
	for _, ln := range l.lines.byKey { // order-free: a maximum
		if len(ln.due) > 0 {
			wait = max(wait, l.lines.waitOf(ln))
		}
	}
	return wait
}

// Line describes the due messages of one key.
type Line struct {
	First   int64 // the offset of its next message
	Waiting int64 // those that the intake has reached
	Leases  int
	Wait    Wait
}

// LongestLines returns up to limit lines, longest first. It takes time linear in the number of
// keys.
func (l *Ledger) LongestLines(limit int) (top []Line) {
	if l.lines == nil {
		return nil
	}
	longerFirst := func(a, b Line) int {
		return cmp.Or(cmp.Compare(b.Waiting, a.Waiting), cmp.Compare(a.First, b.First))
	}
	for _, ln := range l.lines.byKey { // order-free: top is sorted, and no two lines tie
		if len(ln.due) == 0 {
			continue
		}
		d := Line{ln.due[0].offset, int64(len(ln.due)) + ln.inRuns, ln.leases, l.lines.waitOf(ln)}
		if i, _ := slices.BinarySearchFunc(top, d, longerFirst); i < limit {
			top = slices.Insert(top, i, d)
			top = top[:min(len(top), limit)]
		}
	}
	return top
}
