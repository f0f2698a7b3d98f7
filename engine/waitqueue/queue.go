package waitqueue

import (
	"container/list"
	"sync"
	"sync/atomic"

	"narad/internal/invariant"
)

// Any is the partition of an entry that takes messages from all partitions.
const Any int32 = -1

// Party is the consumer that an entry represents.
type Party interface {
	// Wake makes the party recheck its entry, topic and node. It is called with the queue's lock
	// held, so it must not block or call the queue.
	Wake()
}

// Entry is a position in a queue, good for one Join. Queue.mu guards its state.
type Entry struct {
	party     Party
	seq       uint64
	partition int32
	state     state
}

// Init prepares an entry for a party that takes messages from one partition, or from [Any].
func (e *Entry) Init(party Party, partition int32) { e.party, e.partition = party, partition }

// Party returns the party that the entry represents.
func (e *Entry) Party() Party { return e.party }

// Partition returns the partition that the entry is pinned to, or [Any].
func (e *Entry) Partition() int32 { return e.partition }

// Seq returns the entry's position in join order, starting at 1. It is 0 before Join.
func (e *Entry) Seq() uint64 { return e.seq }

// state is an entry's place in the diagram in the package comment.
type state uint8

const (
	queued state = iota // in its FIFO
	popped              // held by the pump
	served              // the party has its result
	left                // gave up; the queue skips it
)

// Queue holds a topic's parked requests. There is one FIFO per pinned partition and a shared FIFO
// for all other requests, so a pinned request never blocks one that another partition could serve
// (PUMP-14, PUMP-17).
//
// A popped entry is in no FIFO. While it is popped, Present may be false; see PutBack.
type Queue struct {
	pump   *Pump
	source Source
	marked bool // to be served; guarded by Pump.mu

	held    atomic.Int32 // len(holds), for readers without the lock
	present atomic.Bool  // an entry may be in a FIFO; read by Present without the lock (PUMP-08)

	mu         sync.Mutex // guards the fields below and all entries
	joined     uint64     // number of entries that ever joined; the source of Entry.seq
	live       int        // queued entries in all FIFOs, including tokens
	pinnedLive int        // queued entries in the pinned FIFOs
	pinned     []ring     // by partition, up to the highest one that a request was ever pinned to
	shared     ring
	retired    bool              // the topic is gone, and no request may join
	tokens     map[string]*token // by holder; queued or popped
	holds      map[HoldID]*Hold  // those that have not ended
	watchers   list.List         // of *Watcher, oldest first
	audit      invariant.Audit
}

// Present reports whether an entry may be in the queue. It takes no lock and allocates nothing
// (PUMP-08, PUMP-09).
func (q *Queue) Present() bool { return q.present.Load() }

// Live returns the number of requests that are in the queue or watch it. Tokens do not count.
func (q *Queue) Live() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	n := q.live + q.watchers.Len()
	for _, t := range q.tokens { // order-free: a count
		if t.state == queued {
			n--
		}
	}
	return n
}

// ringOf returns the FIFO for a partition, or for Any. The caller must hold q.mu.
func (q *Queue) ringOf(partition int32) *ring {
	if partition == Any {
		return &q.shared
	}
	for int(partition) >= len(q.pinned) {
		q.pinned = append(q.pinned, ring{})
	}
	return &q.pinned[partition]
}

// count updates the totals after a partition's FIFO gained or lost a live entry. It requires q.mu.
func (q *Queue) count(partition int32, by int) {
	q.live += by
	if partition != Any {
		q.pinnedLive += by
	}
}

// Join appends an entry to its FIFO, or returns false if the topic is gone. It calls joined under
// the lock, before anything else can happen to the queue.
func (q *Queue) Join(e *Entry, joined func()) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.retired {
		return false
	}
	q.joinLocked(e)
	joined()
	return true
}

func (q *Queue) joinLocked(e *Entry) {
	q.joined++
	e.seq = q.joined
	q.ringOf(e.partition).pushBack(e)
	q.count(e.partition, 1)
	q.present.Store(true)
	q.checkLocked(e.partition)
}

// Pop removes the first entry of a partition's FIFO and returns it, or nil if there is none.
func (q *Queue) Pop(partition int32) *Entry {
	q.mu.Lock()
	defer q.mu.Unlock()
	e := q.ringOf(partition).pop()
	if e != nil {
		e.state = popped
		q.count(partition, -1)
	}
	q.checkLocked(partition)
	return e
}

// PutBack returns a popped entry to the head of its FIFO, so that it keeps its turn (PUMP-16). back
// is false if the waiter has already left. missed is true if the queue appeared empty while the
// entry was popped, so that a notification may have been skipped; the caller must then schedule
// another pass (PUMP-07).
func (q *Queue) PutBack(e *Entry) (back, missed bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if e.state == left {
		q.present.Store(q.live > 0)
		return false, false
	}
	invariant.Check(e.state == popped, "waitqueue: only a popped entry is put back")
	e.state = queued
	q.ringOf(e.partition).pushFront(e)
	q.count(e.partition, 1)
	wasPresent := q.present.Swap(true)
	q.checkLocked(e.partition)
	return true, !wasPresent
}

// Serve marks a popped entry as served and wakes its party, or returns false if the entry has left.
// It calls onServed under the lock before the party can observe the change, so set the result
// there.
func (q *Queue) Serve(e *Entry, onServed func()) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.present.Store(q.live > 0) // Pop left it set, in case the entry was put back
	if e.state == left {
		return false
	}
	invariant.Check(e.state == popped, "waitqueue: an entry is served once, after it is popped")
	e.state = served
	onServed()
	e.party.Wake()
	return true
}

// Leave removes an unserved entry, whether queued or popped, after which the pump gives it nothing
// (PUMP-23). It returns false if the entry has already been served.
func (q *Queue) Leave(e *Entry, gone func()) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if e.state == served {
		return false
	}
	q.leaveLocked(e)
	gone()
	return true
}

// leaveLocked marks e as left. A popped entry is in no FIFO, and the pump finds out when it tries
// to serve it or put it back.
func (q *Queue) leaveLocked(e *Entry) {
	was := e.state
	invariant.Check(was != served, "waitqueue: an entry is served or leaves, never both")
	e.state = left
	if was == queued {
		q.count(e.partition, -1)
		q.ringOf(e.partition).leave()
		q.present.Store(q.live > 0)
		q.checkLocked(e.partition)
	}
}

// IsServed reports whether the entry has been served.
func (q *Queue) IsServed(e *Entry) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return e.state == served
}

// NextPinned returns the lowest partition at or above from that has a pinned entry, or -1.
func (q *Queue) NextPinned(from int32) int32 {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.pinnedLive == 0 {
		return -1
	}
	for i := from; int(i) < len(q.pinned); i++ {
		if q.pinned[i].live > 0 {
			return i
		}
	}
	return -1
}

// IsRetired reports whether the topic is gone.
func (q *Queue) IsRetired() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.retired
}

// Retire rejects further entries and wakes the parked ones, which then look the topic up again.
func (q *Queue) Retire() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.retired = true
	q.dropLocked(func(string) bool { return true })
	q.wakeAllLocked()
}

// WakeAll wakes every party so that it rechecks the state of the topic and the engine.
func (q *Queue) WakeAll() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.wakeAllLocked()
}

func (q *Queue) wakeAllLocked() {
	for i := range q.pinned {
		q.pinned[i].wakeAll()
	}
	q.shared.wakeAll()
	for e := q.watchers.Front(); e != nil; e = e.Next() {
		e.Value.(*Watcher).party.Wake()
	}
}
