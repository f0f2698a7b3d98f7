package traffic

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"narad/client"
	"narad/sim/history"
)

// consumeWait is short, because a drain counts a topic as empty only when a consume returns.
const consumeWait = 500 * time.Millisecond

// Lease is a message that a consumer holds.
type Lease struct {
	Partition history.Partition
	Poison    bool // it is not to be acked

	topic    *topic
	message  *Message // nil if no client has made it
	delivery history.Call
}

// consume takes the messages of a topic until ctx ends. It leaves them in all the states in which a
// fault can find a message.
func (t *Traffic) consume(ctx context.Context, topic *topic) {
	var holding sync.WaitGroup
	defer holding.Wait()
	for ctx.Err() == nil {
		request, hangUp := context.Background(), func() {}
		if !t.config.Prompt && oneIn(30) { // while it waits, or at the moment of a delivery
			request, hangUp = context.WithTimeout(request, rand.N(30*time.Millisecond))
		}
		batch := t.receive(request, topic, pick(1, 1+rand.IntN(maxBatch)), consumeWait)
		hangUp()
		for _, l := range batch {
			t.handle(ctx, l, &holding)
		}
		if s := topic.current(); s.Producers == 0 {
			Sleep(ctx, rand.N(min(s.Visibility, 3*time.Second))) // so that a redrive finds some
		}
	}
}

// handle chooses what becomes of a lease.
func (t *Traffic) handle(ctx context.Context, l Lease, holding *sync.WaitGroup) {
	settle := func(op history.Op) { t.settle(t.anyNode(), l, history.Call{Op: op}) }
	switch n := rand.IntN(100); {
	case t.config.Prompt:
		t.Finish(l)
	case n < 3: // the lease expires
	case n < 10 || l.Poison:
		t.settle(t.anyNode(), l, l.failure())
	case n < 18: // a long job, which may outlast a restart or its lease
		visibility := l.topic.current().Visibility
		holding.Go(func() {
			if Sleep(ctx, rand.N(visibility)) && oneIn(2) {
				settle(history.Extend)
			}
			Sleep(ctx, rand.N(visibility/2))
			settle(history.Ack)
		})
	case n < 24:
		settle(history.Extend)
		settle(history.Ack)
	case n < 28: // the handle must not work a second time
		settle(history.Ack)
		settle(pick(history.Ack, history.Nack, history.Extend))
	default:
		settle(history.Ack)
	}
}

// failure returns one of the ways that a lease's topic has to end it without an ack.
func (l Lease) failure() history.Call {
	switch s, n := l.topic.current(), rand.IntN(9); {
	case s.Kind == history.Plain || s.SQS || l.delivery.Count == 0: // it may predate an edit
	case n == 0:
		return history.Call{Op: history.Release}
	case n == 1:
		return history.Call{Op: history.Nack, Delay: s.someDelay()}
	case n == 2 && s.DeadLetterTopic != "":
		return history.Call{Op: history.Reject}
	}
	return history.Call{Op: history.Nack}
}

// Take consumes one message from a topic, if there is one within a second.
func (t *Traffic) Take(topic string) []Lease {
	return t.receive(context.Background(), t.topicNamed(topic), 1, time.Second)
}

// Finish acks a message, or fails it if it is poison. It tries again until it knows the outcome or
// the lease has expired, and reports whether the lease was still live.
func (t *Traffic) Finish(l Lease) bool {
	c := history.Call{Op: history.Ack}
	if l.Poison {
		c = l.failure()
	}
	for ; ; time.Sleep(max(t.config.RetryBackoff, 50*time.Millisecond)) {
		o := t.settle(t.anyNode(), l, c)
		if o == history.OK || o == history.Gone || t.Now() > l.delivery.End+l.topic.current().Visibility {
			return o == history.OK
		}
	}
}

// receive makes and records one consume of up to limit messages.
func (t *Traffic) receive(ctx context.Context, topic *topic, limit int, wait time.Duration) []Lease {
	s, to := topic.current(), t.anyNode()
	var batch []client.Message
	shared, err := t.request(ctx, to, history.Deliver, func() (err error) {
		switch {
		case s.SQS:
			batch, err = to.Queue.Receive(ctx, limit, wait)
		case limit > 1:
			batch, err = to.Client.ConsumeBatch(ctx, s.Name, client.ConsumeOptions{Wait: wait, Max: limit})
		default:
			var m *client.Message
			if m, err = to.Client.Consume(ctx, s.Name, client.ConsumeOptions{Wait: wait}); err == nil {
				batch = append(batch, *m)
			}
		}
		return err
	})
	if err != nil && !errors.Is(err, client.ErrEmpty) {
		time.Sleep(t.config.RetryBackoff)
		return nil
	}

	for i := range batch {
		t.checkFields(&batch[i])
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	if len(batch) == 0 {
		topic.lastEmpty = max(topic.lastEmpty, shared.Start)
		return nil
	}
	leases, calls := make([]Lease, len(batch)), make([]history.Call, len(batch))
	for i, got := range batch {
		c := shared
		c.Topic, c.Partition, c.Offset = s.Name, got.Partition, got.Offset
		c.ID, c.Handle, c.Count = got.ID, got.Handle, got.DeliveryCount
		m := t.describe(&c, got.Key, got.Payload, got.Headers)
		at := history.Partition{Topic: s.Name, Index: got.Partition}
		calls[i], leases[i] = c, Lease{Partition: at, topic: topic, message: m, delivery: c}
		if m != nil {
			m.noteDelivery(offset{at, got.Offset})
			leases[i].Poison = m.Poison && m.Topic == s.Name
		}
	}
	t.record(calls...)
	t.counts.Deliveries += len(batch)
	t.lastDelivery = max(t.lastDelivery, shared.End)
	return leases
}

// checkFields checks what a history does not show of a delivery: that a tracked message has an ID
// and a count, and what a dead letter says about its death.
func (t *Traffic) checkFields(got *client.Message) {
	t.mu.Lock()
	m := t.byPayload[string(got.Payload)]
	t.mu.Unlock()
	if m == nil { // the history reports it
		return
	}
	if m.tracked && (got.ID == "" || got.DeliveryCount == 0) {
		t.Object("RTY-04", "message %s has the ID %q and the delivery count %d in %s",
			m.name, got.ID, got.DeliveryCount, got.Topic)
	}
	// The consumers send no error text.
	if note := got.DeadLetter; note != nil && (note.Topic != m.Topic || note.Error != "") {
		t.Object("RTY-09", "message %s of %s is a dead letter with %+v", m.name, m.Topic, *note)
	}
}

func (m *Message) noteDelivery(from offset) {
	if _, known := m.settled[from]; known {
		return
	}
	if m.settled == nil {
		m.settled = map[offset]bool{}
	}
	m.settled[from] = false
	if from.Topic == m.Topic {
		m.Copies++
	} else {
		m.Dead = true
	}
}

// settle makes and records a call about a lease. c has its Op, and for a nack perhaps a Delay.
func (t *Traffic) settle(to Node, l Lease, c history.Call) history.Outcome {
	s, acks := l.topic.current(), c.Op == history.Ack
	switch {
	case !s.SQS:
		c.Backoff = c.Op == history.Nack && c.Delay == 0
	case acks:
		c.Op = history.Delete
	case c.Op == history.Extend:
		c.Op, c.Visibility = history.ChangeVisibility, s.Visibility
	default:
		c.Op = history.ChangeVisibility
	}
	c.Topic, c.Handle = s.Name, l.delivery.Handle
	shared, _ := t.request(context.Background(), to, c.Op, func() error { return to.settle(c) })
	c.Node, c.Start, c.End, c.Outcome = shared.Node, shared.Start, shared.End, shared.Outcome

	t.mu.Lock()
	defer t.mu.Unlock()
	t.record(c)
	if acks && c.Outcome == history.OK {
		t.counts.Acked++
	}
	if acks && l.message != nil && (c.Outcome == history.OK || c.Outcome == history.Unknown) {
		l.message.settled[offset{l.Partition, l.delivery.Offset}] = true
		l.message.MayBeAcked = true
	}
	return c.Outcome
}

// settle sends the request that a call about a lease describes.
func (n Node) settle(c history.Call) error {
	ctx := context.Background()
	switch c.Op {
	case history.Ack:
		return n.Client.Ack(ctx, c.Topic, c.Handle)
	case history.Extend:
		return n.Client.Extend(ctx, c.Topic, c.Handle)
	case history.Release:
		return n.Client.Release(ctx, c.Topic, c.Handle)
	case history.Reject:
		return n.Client.Reject(ctx, c.Topic, c.Handle)
	case history.Delete:
		return n.Queue.Delete(ctx, c.Handle)
	case history.ChangeVisibility:
		return n.Queue.ChangeVisibility(ctx, c.Handle, c.Visibility)
	}
	if c.Delay > 0 {
		return n.Client.NackAfter(ctx, c.Topic, c.Handle, c.Delay)
	}
	return n.Client.Nack(ctx, c.Topic, c.Handle)
}
