package ledger

import (
	"cmp"
	"hash/fnv"
	"slices"
)

// An ordered topic delivers the messages of one key in offset order, to one consumer at a time
// (L9). Each key has a queue of its open offsets. The entry with the lowest offset is active, which
// means that it is ready, delayed or leased. The later entries are held: Take cannot return them.
// When the active entry is settled, the next one is promoted to active. A later entry is active
// only while it is leased together with its predecessor; see TakeAfter.
//
// An entry that must be dead-lettered leaves its key's queue as soon as it is at the front, before
// it is forwarded. So a key never waits for the dead-letter topic, and its entries reach
// Ledger.dying in offset order.
//
// The files store a held entry like any other, with its key. They need not say that it is held,
// because that follows from the offsets and the leases.

// Key is the hash of a message's key, or 0 if the message waits for no other. Two keys with the
// same hash are treated as one, which costs concurrency but keeps both in order.
type Key uint64

// KeyOf returns the Key for a message's key. The files store it, so it must not change.
func KeyOf(key []byte) Key {
	if len(key) == 0 {
		return 0
	}
	h := fnv.New64a()
	h.Write(key)
	return Key(max(h.Sum64(), 1))
}

// MaxOrdered is the number of waiting and held entries at which the intake of an ordered ledger
// stops. Such a ledger never spills, so this bounds its memory. It also bounds how far the ledger
// can read past the messages of a stuck key to find those of other keys.
const MaxOrdered = 1 << 17

// order is the part of a ledger that exists once it has had an entry with a key.
type order struct {
	keys map[Key]*keyQueue
	held int // entries that are not active, in Ledger.open or Ledger.backlog

	promoted bool // see TakePromoted
}

// keyQueue holds the open messages of one key, except for those in Ledger.dying.
type keyQueue struct {
	offsets []int64 // ascending, and never empty
}

// held returns the number of entries that wait for another of their key.
func (l *Ledger) held() int {
	if l.order == nil {
		return 0
	}
	return l.order.held
}

// join adds an entry to its key's queue.
func (l *Ledger) join(e Entry) *keyQueue {
	if l.order == nil {
		l.order = &order{keys: map[Key]*keyQueue{}}
	}
	k := l.order.keys[e.Key]
	if k == nil {
		k = new(keyQueue)
		l.order.keys[e.Key] = k
	}
	i, _ := slices.BinarySearch(k.offsets, e.Offset) // the end, unless the entry is revived
	k.offsets = slices.Insert(k.offsets, i, e.Offset)
	return k
}

// admit stores an entry that the intake has made.
func (l *Ledger) admit(e Entry) {
	if e.Key == 0 {
		if !l.tryAdmitToLine(e) {
			l.enqueue(e)
		}
		return
	}
	if k := l.join(e); len(k.offsets) > 1 {
		l.holdNew(e)
		return
	}
	l.enqueue(e)
}

// holdNew stores an entry that has just joined its key, as held.
func (l *Ledger) holdNew(e Entry) {
	l.order.held++
	if !l.backlog.tryAppend(e) {
		l.open[e.Offset] = openEntry{Entry: e, held: true}
	}
}

// restoreOrdered adds the journal's entries that have keys. It resumes their leases, holds all
// other entries, and then promotes the first entry of each key.
func (l *Ledger) restoreOrdered(entries []Entry, leases map[int64]Lease) {
	slices.SortFunc(entries, byOffset)
	var keys []*keyQueue
	for _, e := range entries {
		k := l.join(e)
		if len(k.offsets) == 1 {
			keys = append(keys, k)
		}
		lease, leased := leases[e.Offset]
		if !leased || !l.resume(e, lease) {
			l.holdNew(e)
		}
	}
	for _, k := range keys {
		l.promote(k)
	}
}

// activate makes a held entry active, and returns it. It counts as leased until it is queued.
func (l *Ledger) activate(offset int64) Entry {
	e := l.unpack(offset)
	l.open[offset] = openEntry{Entry: e}
	l.order.held--
	return e
}

// promote lets a key continue. It first moves the entries at the front of the key's queue that must
// die to Ledger.dying. It then queues the first remaining entry, if that is held. Nothing else puts
// a held entry into the ready or delayed queue (O2 and O3; see ORD-12 and ORD-13).
func (l *Ledger) promote(k *keyQueue) {
	for l.IsHeld(k.offsets[0]) && l.mustDie(l.open[k.offsets[0]].Entry) {
		e := l.activate(k.offsets[0])
		l.enqueue(e)
		if !l.unlink(e) {
			return
		}
	}
	if !l.IsHeld(k.offsets[0]) || l.awaitsRevival(k) {
		return
	}
	l.enqueue(l.activate(k.offsets[0]))
	l.order.promoted = true
}

// awaitsRevival reports whether a key's first entry must stay held. A key continues while its first
// entry is dying, so a later entry may be leased when the dead-letter topic is removed and the
// dying entry returns to the front. Delivering that entry before the lease has ended would give the
// key two workers at once.
func (l *Ledger) awaitsRevival(k *keyQueue) bool {
	isActive := func(offset int64) bool { return !l.IsHeld(offset) }
	return l.open[k.offsets[0]].Dying != 0 && slices.ContainsFunc(k.offsets, isActive)
}

// mustDie reports whether enqueue would add an entry to l.dying.
func (l *Ledger) mustDie(e Entry) bool {
	limit := l.policy.MaxDeliveries
	return limit > 0 && (e.Dying != 0 || e.Failures >= limit)
}

// yield makes an active entry held, and ends its lease. The entry must be in no queue. If it is the
// first of its key, promote queues it again at once.
func (l *Ledger) yield(e Entry) {
	l.endLease(e.Offset)
	l.open[e.Offset] = openEntry{Entry: e, held: true}
	l.order.held++
	l.promote(l.order.keys[e.Key])
}

// leave removes a settled entry from its key's queue, and promotes the next one.
func (l *Ledger) leave(e Entry) {
	k := l.order.keys[e.Key]
	if k == nil || e.Offset < k.offsets[0] {
		return // it left when it died
	}
	if l.unlink(e) {
		l.promote(k)
	}
}

// unlink removes an active entry from its key's queue, and reports whether the key has others.
func (l *Ledger) unlink(e Entry) bool {
	k := l.order.keys[e.Key]
	if len(k.offsets) == 1 {
		delete(l.order.keys, e.Key)
		return false
	}
	// Workers settle a key's messages from the front, and operators may delete them from the end.
	// Moving the shorter side makes both cheap.
	i, _ := slices.BinarySearch(k.offsets, e.Offset)
	if i > len(k.offsets)/2 {
		k.offsets = slices.Delete(k.offsets, i, i+1)
		return true
	}
	copy(k.offsets[1:], k.offsets[:i])
	k.offsets = k.offsets[1:]
	return true
}

// dropKeysBelow removes the offsets below oldest from their keys' queues. It returns the queues
// that have lost some offsets but not all, sorted by their lowest offset, for the caller to
// promote. It must be called before the entries are removed from memory.
func (l *Ledger) dropKeysBelow(oldest int64) (rest []*keyQueue) {
	o := l.order
	if o == nil {
		return nil
	}
	for key, k := range o.keys { // order-free: each key is updated on its own, and rest is sorted
		n, _ := slices.BinarySearch(k.offsets, oldest)
		for _, offset := range k.offsets[:n] {
			if l.IsHeld(offset) {
				o.held--
			}
		}
		k.offsets = k.offsets[n:]
		if len(k.offsets) == 0 {
			delete(o.keys, key)
		} else if n > 0 {
			rest = append(rest, k)
		}
	}
	slices.SortFunc(rest, func(a, b *keyQueue) int { return cmp.Compare(a.offsets[0], b.offsets[0]) })
	return rest
}

// IsHeld reports whether an offset waits for another of its key.
func (l *Ledger) IsHeld(offset int64) bool {
	return l.open[offset].held || (l.order != nil && l.backlog.find(offset) != nil)
}

// TakePromoted reports whether a message may have become deliverable since the last call, because a
// held entry was queued, or because a lease ended that counted against a key's concurrency limit in
// a fair ledger. The caller must then wake a waiting consumer.
func (l *Ledger) TakePromoted() bool {
	if l.lines.freed {
		l.lines.freed = false
		return true
	}
	if l.order == nil || !l.order.promoted {
		return false
	}
	l.order.promoted = false
	return true
}

// TakeAfter is like Take, but takes the message that follows a leased offset in its key's queue. It
// returns false unless that message is held and could be delivered now. The caller must hand both
// messages to the same consumer, in order.
//
// As in SQS, if the earlier message fails, it can be delivered again while the later one is still
// leased. Otherwise the two would always be delivered together, and the later one would use up its
// deliveries along with the one that fails.
func (l *Ledger) TakeAfter(leased int64) (offset int64, ok bool) {
	key := l.open[leased].Key
	if key == 0 {
		return 0, false
	}
	offsets := l.order.keys[key].offsets
	i, _ := slices.BinarySearch(offsets, leased)
	if i+1 == len(offsets) || !l.IsHeld(offsets[i+1]) {
		return 0, false
	}

	offset = offsets[i+1]
	e := l.entry(offset)
	exhausted := l.policy.MaxDeliveries > 0 && e.Failures >= l.policy.MaxDeliveries
	if e.DueMs > l.nowMs || e.Dying != 0 || exhausted {
		return 0, false
	}
	l.activate(offset)
	l.taken++
	l.traffic++
	return offset, true
}

// Blocker is the first open message of a key that has others behind it.
type Blocker struct {
	Offset   int64
	Behind   int // the later messages of its key, as far as the intake has read
	Failures int
}

// Blockers returns the limit keys with the most messages behind them, longest first. It takes time
// linear in the number of keys.
func (l *Ledger) Blockers(limit int) (top []Blocker) {
	if l.held() == 0 {
		return nil
	}
	longerFirst := func(a, b Blocker) int {
		return cmp.Or(cmp.Compare(b.Behind, a.Behind), cmp.Compare(a.Offset, b.Offset))
	}
	for _, k := range l.order.keys { // order-free: top is sorted, and no two keys tie
		b := Blocker{Offset: k.offsets[0], Behind: len(k.offsets) - 1}
		i, _ := slices.BinarySearchFunc(top, b, longerFirst)
		if b.Behind == 0 || i == limit {
			continue
		}
		b.Failures = int(l.open[b.Offset].Failures)
		top = slices.Insert(top, i, b)
		top = top[:min(len(top), limit)]
	}
	return top
}
