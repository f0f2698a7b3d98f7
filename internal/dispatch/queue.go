package dispatch

import (
	"slices"
	"time"

	"narad/env"
	"narad/internal/fifo"
)

// Bounds of one commit, and of the pauses after a failed one.
const (
	commitRecords  = 1024
	commitBytes    = 4 << 20
	commitRetryMin = 50 * time.Millisecond
	commitRetryMax = time.Second
)

// sendQueue holds the records that a destination has still to get. Dispatcher.mu guards it.
//
//	   records, in memory              skipped, numbers only
//	├─ in flight ─┼─ waiting ─┤├─ to be read again from the log ─┤
//
// All of it is in the order of the ingress log. While anything is skipped, new records are skipped
// too, so no record overtakes an earlier one (E11).
type sendQueue struct {
	key  Key
	dest Destination

	records  fifo.Queue[pending] // the first inFlight of them are in flight
	inFlight int
	bytes    int      // of the records
	slab     *slab    // the memory for the next records; nil: none yet
	skipped  []uint64 // ascending

	started  env.Instant // of the commit in flight
	lookAt   env.Instant // when findHung looks at that commit next
	callee   Destination // the commit waits for it since calledAt; nil: none
	calledAt env.Instant

	latency time.Duration // of commits, a moving average; 0: none has succeeded yet
	hung    bool          // the commit in flight has lost its slot
	// the last commit failed; one record is left, for the attempt at retryAt
	failing   bool
	retryAt   env.Instant
	pause     time.Duration
	listed    bool // in Dispatcher.waiting
	retired   bool // the topic is gone, and the records are discarded
	postponed bool // the last commit ended with ErrLater
	overtaken bool // a new queue takes the later records for dest (hung.go)
	passing   bool // the queue ends as soon as it is empty

	since env.Instant // while failing: when the first commit failed
	// parked, if set, takes the records in place of dest, until dest has taken all that is in it.
	parked    *parkedLog
	returning bool // no commit begins: the parked log is about to be empty
}

// pending is a message between its 202 and its commit.
type pending struct {
	seq          uint64
	at           env.Instant // when it was queued
	key, payload []byte
	slab         *slab // the memory of key and payload
}

func (r pending) bytes() int { return len(r.key) + len(r.payload) }

// size returns the number of records in memory.
func (q *sendQueue) size() int { return q.records.Len() }

// load returns how much the queue counts in the dispatcher's totals. A queue with a hung commit
// counts nothing: otherwise a few of them would stop all other destinations.
func (q *sendQueue) load() (records, bytes int) {
	if q.hung {
		return 0, 0
	}
	return q.size(), q.bytes
}

// accepts reports whether the queue, bounded in records and in bytes, takes another record.
func (q *sendQueue) accepts(records, bytes int) bool {
	return !q.hung && !q.failing && q.size() < records && q.bytes < max(bytes, 1)
}

// oldest returns when the first record came into the queue, which must not be empty.
func (q *sendQueue) oldest() env.Instant { return q.records.Items()[0].at }

// push queues a copy of a record.
func (q *sendQueue) push(r pending) {
	q.copyIn(&r)
	q.records.Push(r)
	q.bytes += r.bytes()
}

// pop removes the first n records.
func (q *sendQueue) pop(n int) {
	for i := range n {
		q.free(&q.records.Items()[i])
	}
	q.records.Drop(n)
	if q.size() == 0 {
		q.leaveSlab()
	}
}

// begin puts as many records in flight as one commit takes.
func (q *sendQueue) begin(now env.Instant) {
	n, size := 0, 0
	for n < q.size() && n < commitRecords && (n == 0 || size < commitBytes) {
		size += q.records.Items()[n].bytes()
		n++
	}
	q.inFlight, q.started, q.lookAt = n, now, now.Add(commitHung)
}

// batch returns the records in flight. The slice is valid while the lock is held.
func (q *sendQueue) batch() []pending { return q.records.Items()[:q.inFlight] }

// requeue gives the records from the n-th on back to the ingress log: they will be read again.
func (q *sendQueue) requeue(n int) {
	back := q.records.Items()[n:]
	if len(back) == 0 {
		return
	}
	seqs := make([]uint64, 0, len(back)+len(q.skipped))
	for i := range back {
		seqs = append(seqs, back[i].seq)
		q.free(&back[i])
	}
	q.records.Keep(n)
	q.skipAll(seqs)
}

// skipAll notes records that are to be read again. They are the first ones, unless a commit was
// overtaken.
func (q *sendQueue) skipAll(seqs []uint64) {
	q.skipped = append(seqs, q.skipped...)
	slices.Sort(q.skipped)
}

// isOver reports whether a passing queue has nothing left to do.
func (q *sendQueue) isOver() bool {
	return q.passing && q.size() == 0 && len(q.skipped) == 0 && q.parked == nil
}

// skip notes a record that is to be read again. It is the last one, unless it had no destination
// before.
func (q *sendQueue) skip(seq uint64) {
	i, _ := slices.BinarySearch(q.skipped, seq)
	q.skipped = slices.Insert(q.skipped, i, seq)
}

// succeeded notes how long a commit took.
func (q *sendQueue) succeeded(took time.Duration) {
	q.failing, q.pause = false, 0
	took = max(took, 1)
	if q.latency == 0 {
		q.latency = took
	}
	q.latency = (7*q.latency + took) / 8
}

// failed backs off. One record stays for the next attempt (WAL-27). The others make room for
// records of other destinations.
func (q *sendQueue) failed(now env.Instant) {
	if !q.failing {
		q.since = now
	}
	q.failing = true
	q.pause = min(max(2*q.pause, commitRetryMin), commitRetryMax)
	q.retryAt = now.Add(q.pause)
	q.requeue(1)
}
