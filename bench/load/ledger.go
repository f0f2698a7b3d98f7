package load

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// ledger tracks every message in a run by the ID embedded in its payload.
type ledger struct {
	next     atomic.Int64 // next message ID
	accepted atomic.Int64 // messages that the server has accepted
	settled  atomic.Int64 // distinct messages acked
	sending  atomic.Int64 // producers with a request in flight
	// window caps the number of accepted but unacked messages; producers block at the cap. Zero
	// means no limit.
	window int64

	mu    sync.Mutex // serializes growing pages
	pages atomic.Pointer[[]*page]

	unanswered atomic.Int64 // messages in failed produces, whose outcome is unknown
	unknown    atomic.Int64 // deliveries of messages that were never produced
	refused    atomic.Int64 // acks without a valid lease
}

// page holds the state of pageSize consecutive messages.
type page struct {
	ok  [pageSize]atomic.Bool  // accepted
	got [pageSize]atomic.Int32 // number of deliveries
	end [pageSize]atomic.Bool  // acked
	due [pageSize]int64        // nanoseconds; written by the producer before sending
}

const pageSize = 1 << 14

// page returns the page that holds message id, allocating it if necessary.
func (b *ledger) page(id int64) *page {
	at := int(id / pageSize)
	if list := b.pages.Load(); list != nil && at < len(*list) {
		return (*list)[at]
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	var list []*page
	if old := b.pages.Load(); old != nil {
		list = *old
	}
	for len(list) <= at {
		list = append(list[:len(list):len(list)], new(page)) // copy: readers may hold the old list
	}
	b.pages.Store(&list)
	return list[at]
}

// take reserves IDs for n messages that are due at the given time, and returns the first.
func (b *ledger) take(n int, due int64) int64 {
	first := b.next.Add(int64(n)) - int64(n)
	for i := range int64(n) {
		b.page(first + i).due[(first+i)%pageSize] = due
	}
	return first
}

// accept records that the server has accepted n messages.
func (b *ledger) accept(first int64, n int) {
	for i := range int64(n) {
		b.page(first + i).ok[(first+i)%pageSize].Store(true)
	}
	b.accepted.Add(int64(n))
}

// deliver records a delivery and returns the message's due time. ok is false if the message was
// never produced.
func (b *ledger) deliver(id int64) (due int64, ok bool) {
	if id < 0 || id >= b.next.Load() {
		b.unknown.Add(1)
		return 0, false
	}
	p := b.page(id)
	p.got[id%pageSize].Add(1)
	return p.due[id%pageSize], true
}

// ack records an ack.
func (b *ledger) ack(id int64) {
	if id >= 0 && id < b.next.Load() && !b.page(id).end[id%pageSize].Swap(true) {
		b.settled.Add(1)
	}
}

// full reports whether producers must wait.
func (b *ledger) full() bool {
	return b.window > 0 && b.accepted.Load()-b.settled.Load() >= b.window
}

// Account summarises the messages of a run.
type Account struct {
	Accepted   int64 `json:"accepted"`
	Delivered  int64 `json:"delivered"`  // distinct messages delivered
	Duplicates int64 `json:"duplicates"` // redeliveries
	Unanswered int64 `json:"unanswered"` // messages in failed produces
	Refused    int64 `json:"refused"`    // acks without a valid lease
	Strange    int64 `json:"strange"`    // deliveries of messages that were never produced

	// Lost is the number of accepted messages that were never delivered. It is nil if the run
	// failed before the queue was drained, because the missing messages may still be queued.
	Lost *int64 `json:"lost"`
}

// account summarizes the run. If drained is true the queue is empty, so undelivered messages are
// lost.
func (b *ledger) account(drained bool) (a Account) {
	a.Accepted, a.Unanswered = b.accepted.Load(), b.unanswered.Load()
	a.Refused, a.Strange = b.refused.Load(), b.unknown.Load()
	var missing int64
	for id := range b.next.Load() {
		p := b.page(id)
		got := int64(p.got[id%pageSize].Load())
		if got > 0 {
			a.Delivered++
			a.Duplicates += got - 1
		} else if p.ok[id%pageSize].Load() {
			missing++
		}
	}
	if drained {
		a.Lost = &missing
	}
	return a
}

// lost formats Lost.
func (a Account) lost() string {
	if a.Lost == nil {
		return "unknown"
	}
	return fmt.Sprint(*a.Lost)
}

// err returns an error if messages were lost or delivered without being produced.
func (a Account) err() error {
	if a.Lost != nil && *a.Lost > 0 || a.Strange > 0 {
		return fmt.Errorf("load: messages lost: %s; delivered but never produced: %d",
			a.lost(), a.Strange)
	}
	return nil
}

var epoch = time.Now()

// now returns the monotonic time in nanoseconds.
func now() int64 { return int64(time.Since(epoch)) }
