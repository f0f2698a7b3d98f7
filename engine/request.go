package engine

import (
	"sync"
	"sync/atomic"
	"time"

	"narad/inflight"
	"narad/internal/waitqueue"
)

// Delivery is a message leased to a consumer. The consumer owns Key and Payload unless
// [Options.SharedReads] is set.
type Delivery struct {
	Topic       string
	Partition   int32
	Offset      int64
	Key         []byte
	Payload     []byte
	TimestampMs int64           // when it was committed to its partition, in Unix milliseconds
	Handle      inflight.Handle // identifies the lease to Ack, Extend and Nack

	// The fields below are set only in a tracked topic.

	ID       string
	Headers  map[string]string // nil if there are none
	SentAtMs int64             // when it was first produced, in Unix milliseconds
	// DeliveryCount is one more than the message's nacks and expired leases. A crash can lower it
	// by the failures within the ack window (see [Options.CommitInterval]). It is 0 in a replay.
	DeliveryCount int
	// Isolated marks the last delivery before the message is dead-lettered, in a topic that allows
	// at least three. It is alone in its batch, so that another message cannot make it fail.
	Isolated   bool
	DeadLetter *DeadLetter // nil unless the message was dead-lettered into this topic
}

// Size returns the total length of the key, the payload and the headers, which is what counts
// towards [MaxConsumeBytes].
func (d *Delivery) Size() int {
	size := len(d.Key) + len(d.Payload)
	if d.Headers == nil {
		return size
	}
	for name, value := range d.Headers { // order-free: a sum
		size += len(name) + len(value)
	}
	return size
}

func (d *Delivery) lease() inflight.Lease {
	return inflight.Lease{Offset: d.Offset, Nonce: d.Handle.Nonce}
}

// ConsumeRequest describes one call to [Engine.Consume] or its variants. Only Topic is required. A
// request must not be reused or copied after use.
type ConsumeRequest struct {
	Topic     string
	Partition PartitionSelector // default: all partitions
	// Wait is how long to wait if no message is available, capped at [MaxWait]. Zero means not to
	// wait. A message becomes available shortly after Produce returns, so a consume that
	// immediately follows a produce should wait.
	Wait time.Duration
	// Visibility is how long the lease lasts, from 1 ms to [MaxVisibility]. It needs a tracked
	// topic. Default: the topic's visibility timeout.
	Visibility time.Duration
	// Tentative is for a caller that passes the messages on to their consumer. In a tracked topic,
	// the expiry of their leases then counts as a failure only after [OpConfirm].
	Tentative bool
	// Fit, if set, limits the size of an encoded response. ConsumeBatch calls it for each message
	// in order, and it reports whether that message fits along with the previous ones. The first
	// message that does not fit and all later ones are released before ConsumeBatch returns, so the
	// next consume can receive them (CON-30, CON-32). The first message is always included,
	// whatever Fit returns.
	Fit func(*Delivery) bool
	// Waiting, if set, is called before the request starts to wait, possibly more than once. Use it
	// to defer costly cancellation setup, which a request that finds a message never needs.
	Waiting func()
	// Holding, if set, is told the total size of the messages that the request has read so far:
	// after each message, and with 0 before the request waits or reports that it found nothing. It
	// runs on the caller's goroutine without locks, and may block to limit concurrent work. A
	// message whose lease expires meanwhile is not returned.
	Holding func(bytes int)

	cancelled, waitEnded atomic.Bool

	mu     sync.Mutex // guards parked
	parked waitqueue.Party
}

func (r *ConsumeRequest) hold(bytes int) {
	if r.Holding != nil {
		r.Holding(bytes)
	}
}

// Cancel makes the call return [ErrCancelled] as soon as possible. It may be called from any
// goroutine, at any time and more than once. A message handed over at the same moment is released
// immediately (INF-37).
func (r *ConsumeRequest) Cancel() {
	r.cancelled.Store(true)
	r.wake()
}

// EndWait ends the wait as if it had timed out. Unlike Cancel, it lets the call return a message
// that was handed over at the same moment. It may be called from any goroutine.
func (r *ConsumeRequest) EndWait() {
	r.waitEnded.Store(true)
	r.wake()
}

func (r *ConsumeRequest) wake() {
	r.mu.Lock()
	parked := r.parked
	r.mu.Unlock()
	if parked != nil {
		parked.Wake()
	}
}

// Cancelled reports whether Cancel was called.
func (r *ConsumeRequest) Cancelled() bool { return r.cancelled.Load() }

// Attach sets the party that Cancel and EndWait wake. It is for the engine and Narad's cluster
// packages; applications must not call it.
func (r *ConsumeRequest) Attach(p waitqueue.Party) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.parked = p
}

// WaitEnded reports whether EndWait was called.
func (r *ConsumeRequest) WaitEnded() bool { return r.waitEnded.Load() }
