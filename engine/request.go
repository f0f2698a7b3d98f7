package engine

import (
	"sync"
	"sync/atomic"
	"time"

	"narad/inflight"
	"narad/internal/waitqueue"
)

// Delivery is a message handed to one consumer, with the handle of its lease.
type Delivery struct {
	Topic       string
	Partition   int32
	Offset      int64
	Key         []byte
	Payload     []byte
	TimestampMs int64 // unix milliseconds of the commit, on the wall clock of this node
	Handle      inflight.Handle
}

// Size is the size of the message in bytes, as the bound of a batch counts it.
func (d *Delivery) Size() int { return len(d.Key) + len(d.Payload) }

// Lease names the lease behind a delivery.
func (d *Delivery) Lease() inflight.Lease {
	return inflight.Lease{Offset: d.Offset, Nonce: d.Handle.Nonce}
}

// ConsumeRequest asks for messages. Use it for one call of the engine.
type ConsumeRequest struct {
	Topic     string
	Partition PartitionSelector // default: all partitions
	// how long to wait for a message; 0 answers at once; at most MaxWait
	Wait time.Duration
	// Fit reports whether a message fits into the answer beside the messages before it. Set it if
	// the encoding of the answer is bounded. ConsumeBatch calls it for each message, in the order
	// of the answer. The first message that does not fit, and all messages after it, are released
	// before ConsumeBatch returns, so that a consume issued on receipt of the answer can get them
	// (CON-30, CON-32). The first message of the batch is part of the answer whatever Fit returns
	// . Nil: all messages fit.
	Fit func(*Delivery) bool
	// Waiting, if set, is called before the request parks, perhaps more than once. Set up
	// cancellation there if that is costly: a request that finds a message at once never needs it.
	Waiting func()

	cancelled, waitEnded atomic.Bool

	mu     sync.Mutex // guards parked
	parked waitqueue.Party
}

// Cancel makes the call return ErrCancelled as soon as it can. Any task may call it, at any time
// and more than once. If the pump hands over a message at the same moment, the message is released
// at once (INF-37).
func (r *ConsumeRequest) Cancel() {
	r.cancelled.Store(true)
	r.wake()
}

// EndWait makes the engine act as if the wait were over. Unlike Cancel it releases no message.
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

// Attach names the party that Cancel wakes. Only the code that serves the request calls it.
func (r *ConsumeRequest) Attach(p waitqueue.Party) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.parked = p
}

// WaitEnded reports whether EndWait was called.
func (r *ConsumeRequest) WaitEnded() bool { return r.waitEnded.Load() }
