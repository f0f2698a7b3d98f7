package engine

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"narad/env"
	"narad/inflight"
	"narad/waitqueue"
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

// ConsumeRequest asks for messages. Use it for one call of Consume or ConsumeBatch.
type ConsumeRequest struct {
	Topic     string
	Partition int32 // the partition to take from, or AnyPartition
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

// Consume leases the lowest available message of a partition to the caller and returns it. The
// lease lasts for the topic's visibility timeout, from the reservation on. Within that time
// [Engine.Ack] settles the message for good. If no message is available, Consume waits in the
// topic's queue until the request's wait ends, and then returns ErrEmpty.
func (e *Engine) Consume(r *ConsumeRequest) (*Delivery, error) {
	if !e.gate.enter() {
		return nil, ErrClosed
	}
	defer e.gate.leave()
	deadline := e.waitUntil(r)
	for {
		t, err := e.topicFor(r)
		if err != nil {
			return nil, err
		}
		d, err := t.try(r.Partition, HandoutScan)
		if waits(r, err) {
			d, err = t.park(r, deadline)
		}
		switch {
		case errors.Is(err, errRetired), errors.Is(err, errLapsed):
			continue
		case err != nil:
			return nil, err
		case r.Cancelled():
			t.release(d, CauseCancel)
			return nil, ErrCancelled
		}
		t.answered(d)
		return d, nil
	}
}

// waitUntil returns the end of the request's wait.
func (e *Engine) waitUntil(r *ConsumeRequest) env.Instant {
	return e.env.Now().Add(min(max(r.Wait, 0), MaxWait))
}

// topicFor resolves the topic and checks the partition of a request. The request calls it again
// whenever it starts over, because the topic may be gone, or the name may have a new one.
func (e *Engine) topicFor(r *ConsumeRequest) (*topic, error) {
	t, err := e.topic(r.Topic)
	if err != nil {
		return nil, err
	}
	return t, t.checkPartition(r.Partition)
}

// waits reports whether the request waits after a scan that ended with err.
func waits(r *ConsumeRequest, err error) bool {
	return r.Wait > 0 && (errors.Is(err, ErrEmpty) || transient(err))
}

// answered reports that messages are about to leave the engine.
func (t *topic) answered(ds ...*Delivery) {
	switch e := t.engine; {
	case e.opts.Tally != nil:
		for len(ds) > 0 {
			n, bytes := runOf(ds), 0
			for _, d := range ds[:n] {
				bytes += d.Size()
			}
			e.opts.Tally.Delivered(Key{Topic: t.info.Name, Partition: ds[0].Partition}, n, bytes)
			ds = ds[n:]
		}
	case e.listening():
		for _, d := range ds {
			e.emit(Delivered{Key{Topic: d.Topic, Partition: d.Partition}, d.Offset, d.Handle.Nonce, d.Size(), e.env.Now()})
		}
	}
}

// runOf returns how many messages at the start of ds belong to the same partition.
func runOf(ds []*Delivery) int {
	for i, d := range ds {
		if d.Partition != ds[0].Partition {
			return i
		}
	}
	return len(ds)
}

// lease names the lease behind a delivery.
func (d *Delivery) lease() inflight.Lease {
	return inflight.Lease{Offset: d.Offset, Nonce: d.Handle.Nonce}
}

// isLive reports whether the lease behind a delivery still lives.
func (t *topic) isLive(d *Delivery) bool { return t.partitions()[d.Partition].stillLeased(d.lease()) }

// release releases the lease of a message that no consumer will receive.
func (t *topic) release(d *Delivery, cause Cause) {
	t.partitions()[d.Partition].release(d.lease(), cause)
}
