package ledger

import (
	"cmp"
	"math"
	"math/bits"
	"slices"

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

// Keyless is the [Entry.Line] of the messages without a key.
const Keyless Key = math.MaxUint64

// LineOf returns the [Entry.Line] for a message's key. Two keys with the same hash share one line,
// and so their turns and their limits.
func LineOf(key []byte) Key { return cmp.Or(KeyOf(key), Keyless) }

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

// dissolveLines makes a fair ledger an ordinary one, by moving the entries of all lines to the
// ready queue. They may exceed the bound of L6 until the next spill.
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

// tryAdmitToLine puts a new entry into its line and stores it in the backlog. It returns false, and
// does nothing, unless the ledger is fair and the entry is due, has a known key and fits the
// backlog.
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

// placeOf returns the key against whose concurrency limit an offset's lease counts, or 0.
func (l *Ledger) placeOf(offset int64) Key {
	if l.lines == nil || !l.open[offset].holdsPlace {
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
	if l.lines != nil {
		l.lines.refund(l.open[offset].Line, offset)
	}
}

// dropLinesBelow removes the offsets below oldest from the lines, and stops counting their leases.
// It must be called before their entries are removed from l.open.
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

// nextFairRefill is NextRefill for a fair ledger, which reads ahead whether or not eager is set.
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

	full := l.IsFull() // the ready queue is empty, so this counts delayed entries
	eligible := l.lines.turns.Len()
	if l.roomInLines() <= 0 || eligible >= l.lines.bounds.turns || (full && eligible > 0) {
		return r, false
	}
	r, _ = l.oldestSource(hw, full)
	return r, r.Limit > 0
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

// IsPacing reports whether some key's token bucket may not be full at now. The buckets are not
// stored, so closing the ledger and opening it again would forget the tokens that the key has used.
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

// linesOverdueMs returns the longest time for which the first entry of a line has been due. It
// skips entries that are stored in the backlog, which backlogOverdueMs covers.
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

// KeysWaitFor returns the per-key limit that keeps all lines from being served, or WaitTurn if a
// line is eligible or all are empty. If some lines wait for their rate and others for their
// concurrency, it returns WaitToken, because that wait ends without any consumer's help.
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
	Waiting int64 // its due messages, as far as the intake has read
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
