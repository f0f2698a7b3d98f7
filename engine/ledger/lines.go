package ledger

import (
	"container/list"
	"maps"
	"math"
	"slices"
	"time"

	"narad/env"
	"narad/internal/minheap"
	"narad/internal/pace"
)

// Fairness holds the settings of a fair topic.
type Fairness struct {
	// Concurrency limits how many leases each key has at once. Interval and Burst limit the rate at
	// which a key gets them. A Concurrency or Interval of 0 means no limit. No limit applies to
	// [Keyless].
	Concurrency     int
	Interval, Burst time.Duration
	// Weights says how many leases a key gets in one turn. A key that is not listed gets 1.
	Weights map[Key]int
}

// lines decides which key of a fair ledger gets the next lease, by weighted round-robin. Each key
// has a line, which is the queue of its due entries. To get a lease, a line needs an entry, a free
// place under its key's concurrency limit, and a token from its key's token bucket (its pacer). A
// line that has all three is eligible. The eligible lines take turns: the first gets as many leases
// as its weight, and then goes to the back (LIM-03).
//
//	           an entry, a place and a token
//	no line ──────► waiting ─────────► in turns ──┐ its turn ends
//	   ▲             │  ▲                │  ▲     │
//	   └─────────────┘  └────────────────┘  └─────┘
//	nothing to remember   one of them is used up
//
// A line is deleted once it has no entries, no leases and a full token bucket, because a new line
// would then be no different.
//
// This type knows only the due times and offsets of entries. fair.go connects it to the rest of the
// ledger.
type lines struct {
	Fairness
	bounds fairBounds
	now    env.Instant
	// servedSince is when all token buckets were empty, and the bucket of a new line has been
	// filling since then. That is right for any key without a line: either the key has used no
	// token, or its last line was kept until the bucket was full again.
	servedSince env.Instant
	lastTake    env.Instant

	byKey   map[Key]*line
	turns   list.List                        // of the eligible lines
	alarms  minheap.Heap[env.Instant, *line] // stale unless the time equals the line's alarmAt
	spilled []*line                          // the lines that have keyed runs

	// The number of entries in all lines, of empty lines, and of lines that are longer than
	// bounds.long; see recount.
	due, empty, long int

	freed bool // a lease has ended that may have kept its line waiting; see TakePromoted
}

// line is the state of one key.
type line struct {
	key    Key
	due    queue
	leases int

	pacer   pace.Pacer
	alarmAt env.Instant // when to call place, or env.Forever

	turn  *list.Element // nil unless it is eligible
	since env.Instant   // when it joined the turns
	used  int           // leases in this turn

	// The state before the line's last take, which refund restores.
	lastOffset int64
	lastPacer  pace.Pacer
	lastSince  env.Instant

	run    *openRun // of its keyed runs that can be loaded, the one with the oldest entry
	inRuns int64    // the entries in all of them

	counted int // len(due) at the last recount
}

// firstDueMs returns a lower bound on the due times in a line and its keyed runs, or math.MaxInt64
// if it has no entries. ln may be nil.
func (ln *line) firstDueMs() int64 {
	ms := int64(math.MaxInt64)
	if ln != nil && len(ln.due) > 0 {
		ms = ln.due[0].dueMs
	}
	if ln != nil && ln.run != nil {
		ms = min(ms, ln.run.NextMs)
	}
	return ms
}

// newLines returns an empty set of lines, with no limits and no weights until set is called.
func newLines(b fairBounds, now, servedSince env.Instant) *lines {
	return &lines{
		bounds: b, now: now, servedSince: servedSince, lastTake: servedSince,
		byKey: map[Key]*line{},
	}
}

func (ls *lines) isEmpty() bool { return len(ls.byKey) == 0 }

// cost returns the memory of the lines and their entries, measured in due entries.
func (ls *lines) cost() int { return ls.due + lineCost*len(ls.byKey) }

func (ls *lines) setBounds(b fairBounds) {
	if b.long != ls.bounds.long {
		ls.long = 0
		for _, ln := range ls.byKey { // order-free: a count
			if ln.counted > b.long {
				ls.long++
			}
		}
	}
	ls.bounds = b
}

// of returns a key's line, which it creates if needed. The caller must then call place.
func (ls *lines) of(key Key) *line {
	ln := ls.byKey[key]
	if ln == nil {
		ln = &line{key: key, pacer: pace.Empty(ls.servedSince), alarmAt: env.Forever, lastOffset: -1}
		ln.since, ln.lastSince = ls.now-1, ls.now
		ls.byKey[key] = ln
		ls.empty++
	}
	return ln
}

// sorted returns all lines, in an order that does not depend on the map's.
func (ls *lines) sorted() (all []*line) {
	for _, key := range slices.Sorted(maps.Keys(ls.byKey)) {
		all = append(all, ls.byKey[key])
	}
	return all
}

func (ls *lines) rateOf(ln *line) pace.Limit {
	if ln.key == Keyless {
		return pace.Limit{}
	}
	return pace.Limit{Interval: ls.Interval, Burst: ls.Burst}
}

// places returns how many more leases the concurrency allows a line.
func (ls *lines) places(ln *line) int {
	if ls.Concurrency == 0 || ln.key == Keyless {
		return math.MaxInt
	}
	return max(ls.Concurrency-ln.leases, 0)
}

// allowed returns how many leases in a row a line could get now.
func (ls *lines) allowed(ln *line) int {
	return min(len(ln.due), ls.places(ln), ln.pacer.Tokens(ls.rateOf(ln), ls.now))
}

func (ls *lines) weight(ln *line) int { return max(ls.Weights[ln.key], 1) }

// eligibleWeight returns the sum of the weights of the eligible lines.
func (ls *lines) eligibleWeight() int {
	sum := ls.turns.Len()
	for key, weight := range ls.Weights { // order-free: a sum
		if ln := ls.byKey[key]; ln != nil && ln.turn != nil {
			sum += weight - 1
		}
	}
	return sum
}

// place must be called after every change to a line. It adds the line to the turns or removes it,
// sets an alarm if the line waits for its token bucket, and deletes a line that is no longer
// needed.
func (ls *lines) place(ln *line) {
	ls.recount(ln)
	eligible := ls.allowed(ln) > 0
	if !eligible {
		ls.endTurn(ln)
	} else if ln.turn == nil {
		// A consume that may use several partitions picks the one whose first line has the earliest
		// since. So since must rise with each turn even if the clock has not moved, or the first
		// partition would win every tie.
		ln.turn, ln.since, ln.used = ls.turns.PushBack(ln), max(ls.now, ln.since+1), 0
	}

	switch rate := ls.rateOf(ln); {
	case len(ln.due) > 0:
		if !eligible && ls.places(ln) > 0 {
			ls.setAlarm(ln, ln.pacer.NextAt(rate))
		}
	case ln.leases > 0 || ln.inRuns > 0:
	case rate.IsSet() && ln.pacer.FullAt(rate) > ls.now: // a new line would have too many tokens
		ls.setAlarm(ln, ln.pacer.FullAt(rate))
	default:
		ln.alarmAt = env.Forever
		delete(ls.byKey, ln.key)
		ls.empty--
	}
}

// recount brings the sums up to date with a line's length, and frees the memory of one that has
// become short.
func (ls *lines) recount(ln *line) {
	count := func(length, sign int) {
		ls.due += sign * length
		if length == 0 {
			ls.empty += sign
		} else if length > ls.bounds.long {
			ls.long += sign
		}
	}
	count(ln.counted, -1)
	ln.counted = len(ln.due)
	count(ln.counted, +1)
	if cap(ln.due) > 4*len(ln.due)+16 {
		ln.due = append(queue(nil), ln.due...)
	}
}

func (ls *lines) endTurn(ln *line) {
	if ln.turn != nil {
		ls.turns.Remove(ln.turn)
		ln.turn = nil
	}
}

// setAlarm makes advance call place for a line no later than at.
func (ls *lines) setAlarm(ln *line, at env.Instant) {
	if at < ln.alarmAt {
		ln.alarmAt = at
		ls.alarms.Push(at, ln)
	}
}

// advance sets the time, and reports whether that has made a line eligible.
func (ls *lines) advance(now env.Instant) bool {
	ls.now = now
	before := ls.turns.Len()
	for len(ls.alarms) > 0 && ls.alarms[0].Key <= now {
		if a := ls.alarms.Pop(); a.Value.alarmAt == a.Key {
			a.Value.alarmAt = env.Forever
			ls.place(a.Value)
		}
	}
	return ls.turns.Len() > before
}

// set changes the settings. The lines that stay eligible keep their order.
func (ls *lines) set(f Fairness) {
	was := ls.Fairness
	ls.Fairness = f
	if ln := ls.first(); ln != nil && ln.used >= ls.weight(ln) {
		ls.endTurn(ln)
		ls.place(ln)
	}
	if f.Concurrency == was.Concurrency && f.Interval == was.Interval && f.Burst == was.Burst {
		return
	}
	for _, ln := range ls.sorted() {
		ls.place(ln)
	}
}

// add puts a due entry into its key's line.
func (ls *lines) add(key Key, s slot) {
	ln := ls.of(key)
	ln.due.push(s)
	ls.place(ln)
}

// first returns the line whose turn it is, or nil.
func (ls *lines) first() *line {
	if ls.turns.Len() == 0 {
		return nil
	}
	return ls.turns.Front().Value.(*line)
}

// take removes the next slot, and counts a lease for its key until leaseEnded.
func (ls *lines) take() (offset int64, ok bool) {
	ln := ls.first()
	if ln == nil {
		return 0, false
	}
	offset = ln.due.pop().offset
	ln.lastOffset, ln.lastPacer, ln.lastSince = offset, ln.pacer, ln.since
	ln.pacer.Take(ls.rateOf(ln), ls.now)
	ls.lastTake = ls.now
	ln.leases++
	if ln.used++; ln.used >= ls.weight(ln) {
		ls.endTurn(ln)
	}
	ls.place(ln)
	return offset, true
}

// leaseResumed counts a lease that was restored from the journal.
func (ls *lines) leaseResumed(key Key) {
	ln := ls.of(key)
	ln.leases++
	ls.place(ln)
}

func (ls *lines) leaseEnded(key Key) {
	ln := ls.byKey[key]
	ls.freed = ls.freed || (ls.Concurrency > 0 && len(ln.due) > 0)
	ln.leases--
	ls.place(ln)
}

// refund undoes a take whose message reached no consumer, for example because it did not fit into
// the response. The key gets its turn back, and also its token unless it has taken another since.
// Without this, a key whose message is always the one that is left out would starve.
func (ls *lines) refund(key Key, offset int64) {
	ln := ls.byKey[key]
	if ln == nil {
		return
	}
	if ln.lastOffset == offset {
		ln.pacer, ln.lastOffset = ln.lastPacer, -1
		ls.place(ln)
	}
	if ln.turn == nil {
		return
	}
	if first := ls.first(); first == ln && ln.used > 0 {
		ln.used = min(ln.used-1, ls.weight(ln)-1)
	} else {
		ln.used, ln.since = ls.weight(ln)-1, first.since
		ls.turns.MoveToFront(ln.turn)
	}
	ln.since = min(ln.since, ln.lastSince)
}

// maxCounted bounds the work of available. The count decides how many waiting consumers of other
// nodes are told that there is a message, and this many is plenty for that.
const maxCounted = 256

// available returns how many calls to take would succeed, but may stop counting at maxCounted.
func (ls *lines) available() (n int) {
	if ls.Concurrency == 0 && ls.Interval == 0 {
		return ls.due
	}
	for turn := ls.turns.Front(); turn != nil && n < maxCounted; turn = turn.Next() {
		n += ls.allowed(turn.Value.(*line))
	}
	return n
}

// remove takes an offset out of its key's line, and reports whether it was there.
func (ls *lines) remove(key Key, offset int64) bool {
	ln := ls.byKey[key]
	if ln == nil || !ln.due.remove(offset) {
		return false
	}
	ls.place(ln)
	return true
}

// removeIf takes the matching slots out of all lines, and returns them.
func (ls *lines) removeIf(matches func(slot) bool) (removed []slot) {
	for _, ln := range ls.sorted() {
		before := len(removed)
		ln.due = slices.DeleteFunc(ln.due, func(s slot) bool {
			if matches(s) {
				removed = append(removed, s)
				return true
			}
			return false
		})
		if len(removed) > before {
			slices.SortFunc(ln.due, slot.compare) // a sorted slice is a heap
			ls.place(ln)
		}
	}
	return removed
}

// cutLongest shortens the longest line to its first bounds.keep slots. It returns the line's key
// and the removed slots, in order.
func (ls *lines) cutLongest() (Key, []slot) {
	longest := new(line)
	for _, ln := range ls.byKey { // order-free: a maximum, with ties broken by key
		if len(ln.due) > len(longest.due) || (len(ln.due) == len(longest.due) && ln.key < longest.key) {
			longest = ln
		}
	}
	all := longest.due
	slices.SortFunc(all, slot.compare)
	longest.due = slices.Clone(all[:ls.bounds.keep])
	ls.place(longest)
	return longest.key, all[ls.bounds.keep:]
}

// indexRuns tells the lines about their keyed runs, which are those whose key isKeyed accepts.
func (ls *lines) indexRuns(runs []*openRun, isKeyed func(Key) bool) {
	before := ls.spilled
	ls.spilled = nil
	for _, ln := range before {
		ln.run, ln.inRuns = nil, 0
	}
	for _, r := range runs {
		if !isKeyed(r.Key) {
			continue
		}
		ln := ls.of(r.Key)
		if ln.inRuns == 0 {
			ls.spilled = append(ls.spilled, ln)
		}
		ln.inRuns += r.Count - r.Cursor
		if !r.merging && (ln.run == nil || r.next().before(ln.run.next())) {
			ln.run = r
		}
	}
	for _, ln := range before {
		ls.place(ln) // it may have nothing left
	}
}

// runToLoad returns a keyed run that must be loaded, or nil. That is a run whose next entry comes
// before all that its line has in memory, or whose line has at most one entry left. If the line ran
// empty first, its turn would end early.
func (ls *lines) runToLoad() *openRun {
	for _, ln := range ls.spilled {
		if ln.run != nil && (len(ln.due) <= 1 || ln.run.next().before(ln.due[0])) {
			return ln.run
		}
	}
	return nil
}
