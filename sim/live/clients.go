package live

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"narad/client"
	"narad/sim/history"
)

const (
	// retryBackoff follows a request that has failed, so that an outage does not flood the history.
	retryBackoff = 200 * time.Millisecond
	// maxAttempts bounds the calls for one produce with an ID, and for one ack.
	maxAttempts = 3
	// maxDelay bounds the delays of produces and nacks.
	maxDelay = 3 * time.Second
	// consumeWait is short, because the drain counts a topic as empty only when a consume returns.
	consumeWait = 500 * time.Millisecond
	maxBatch    = 4
)

func oneIn(n int) bool { return rand.IntN(n) == 0 }

// someDelay returns whole milliseconds, so that the server has nothing to round.
func someDelay() time.Duration {
	return time.Millisecond + rand.N(maxDelay).Truncate(time.Millisecond)
}

func (r *recording) anyNode() node { return r.nodes[rand.IntN(len(r.nodes))] }

func outcomeOf(err error) history.Outcome {
	e, _ := errors.AsType[*client.Error](err)
	switch {
	case err == nil:
		return history.OK
	case errors.Is(err, client.ErrLeaseLost):
		return history.Gone
	case e != nil && e.NotDone():
		return history.Refused
	}
	return history.Unknown
}

// add records the calls of one request, which ends now.
func (r *recording) add(to node, start time.Duration, o history.Outcome, calls ...history.Call) {
	end := r.now()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.batches++
	for _, c := range calls {
		c.Start, c.End, c.Outcome, c.Node = start, end, o, to.url
		if len(calls) > 1 {
			c.Batch = r.batches
		}
		r.history.Calls = append(r.history.Calls, c)
		switch {
		case c.Op == history.Deliver:
			r.lastDelivery = max(r.lastDelivery, end)
		case c.Op == history.Produce && o == history.OK:
			r.progress.Accepted++
		case c.Op == history.Ack && o == history.OK:
			r.progress.Acked++
		}
	}
}

// describe returns the fields that a produce and a delivery of one message must agree on.
func describe(op history.Op, t *topic, key, payload []byte, headers map[string]string) history.Call {
	name, _, _ := bytes.Cut(payload, []byte(" "))
	c := history.Call{
		Op: op, Topic: t.name, Message: string(name), Key: string(key), Content: digest(payload),
	}
	if len(name) == 0 || len(name) > 100 { // damaged, but the history must stay valid
		c.Message = "unnamed-" + c.Content
	}
	if len(headers) > 0 {
		c.Headers = digest(fmt.Appendf(nil, "%q", headers)) // fmt sorts a map
	}
	return c
}

func digest(b []byte) string { return strconv.FormatUint(uint64(crc32.ChecksumIEEE(b)), 16) }

// produce sends messages at this producer's share of the topic's rate, until ctx ends.
func (r *recording) produce(ctx context.Context, t *topic) {
	perMessage := time.Second * time.Duration(t.producers()) / time.Duration(t.rate)
	for size := 1; sleep(ctx, rand.N(2*perMessage*time.Duration(size))); {
		if size = 1; oneIn(8) {
			size += rand.IntN(maxBatch)
		}
		// Only a message with an ID is repeated. Another could be stored twice by our own doing,
		// which would hide a server that does that.
		withID := t.kind == Ordered || t.kind != Plain && oneIn(2)
		batch := make([]client.Outgoing, size)
		for i := range batch {
			batch[i] = t.newMessage(withID)
		}
		for attempt := 1; ; attempt++ {
			accepted := r.send(t, batch) == history.OK
			// Some accepted ones are repeated too, as by a producer that has lost the response.
			if !withID || attempt == maxAttempts || accepted && !oneIn(10) {
				break
			}
		}
	}
}

// newMessage returns a message whose payload begins with a name that no other has.
func (t *topic) newMessage(withID bool) client.Outgoing {
	name := fmt.Sprintf("%s-%d", t.label, t.sent.Add(1))
	m := client.Outgoing{Topic: t.name, Payload: []byte(name + " ")}
	for range rand.IntN(200) {
		m.Payload = append(m.Payload, byte(rand.Uint32()))
	}
	if t.kind == Ordered || oneIn(2) {
		m.Key = fmt.Appendf(nil, "key-%d", rand.IntN(t.keys()))
	}
	if withID {
		m.ID = name
	}
	if t.kind != Plain && oneIn(3) {
		m.Headers = map[string]string{"name": name}
	}
	if t.kind != Plain && t.kind != Ordered && oneIn(4) {
		m.Delay = someDelay()
	}
	return m
}

func (r *recording) send(t *topic, batch []client.Outgoing) history.Outcome {
	calls := make([]history.Call, len(batch))
	for i, m := range batch {
		calls[i] = describe(history.Produce, t, m.Key, m.Payload, m.Headers)
		calls[i].ID, calls[i].Delay = m.ID, m.Delay
	}
	to, start := r.anyNode(), r.now()
	var err error
	if len(batch) == 1 {
		err = to.Produce(context.Background(), batch[0])
	} else {
		err = to.ProduceBatch(context.Background(), t.name, batch)
	}
	outcome := outcomeOf(err)
	r.add(to, start, outcome, calls...)
	if err != nil {
		time.Sleep(retryBackoff)
	}
	return outcome
}

// consumer takes the messages of one topic. While the load lasts, it leaves them in all the states
// in which a fault can find a message. After that it acks each at once.
type consumer struct {
	*recording
	topic   *topic
	loading context.Context // ends with the load
	holding sync.WaitGroup  // the leases that it keeps for a while
}

func (c *consumer) run(ctx context.Context) {
	defer c.holding.Wait()
	for ctx.Err() == nil {
		for _, m := range c.receive() {
			c.handle(m)
		}
	}
}

func (c *consumer) receive() []client.Message {
	to, start := c.anyNode(), c.now()
	messages, err := to.ConsumeBatch(context.Background(), c.topic.name,
		client.ConsumeOptions{Wait: consumeWait, Max: 1 + rand.IntN(maxBatch)})
	if errors.Is(err, client.ErrEmpty) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.topic.lastEmpty = max(c.topic.lastEmpty, start)
		return nil
	}
	if err != nil {
		time.Sleep(retryBackoff)
		return nil
	}
	calls := make([]history.Call, len(messages))
	for i, m := range messages {
		d := describe(history.Deliver, c.topic, m.Key, m.Payload, m.Headers)
		d.ID, d.Handle, d.Count = m.ID, m.Handle, m.DeliveryCount
		d.Partition, d.Offset = m.Partition, m.Offset
		calls[i] = d
	}
	c.add(to, start, history.OK, calls...)
	return messages
}

// handle chooses what becomes of a lease.
func (c *consumer) handle(m client.Message) {
	// A few messages fail at every delivery, and so reach the dead-letter topic.
	poison := c.topic.kind == Tracked && crc32.ChecksumIEEE(m.Payload)%25 == 0
	switch n := rand.IntN(100); {
	case c.loading.Err() != nil:
		c.ack(m)
	case poison || n < 6:
		c.fail(m)
	case n < 8: // the lease expires
	case n < 16: // a long job, which may outlast a restart or its lease
		c.holding.Go(func() {
			if sleep(c.loading, rand.N(visibility)) && oneIn(2) {
				c.settle(m, history.Call{Op: history.Extend})
			}
			sleep(c.loading, rand.N(visibility/2))
			c.ack(m)
		})
	case n < 19: // the handle must not work a second time
		c.ack(m)
		c.settle(m, history.Call{Op: history.Extend})
	default:
		c.ack(m)
	}
}

func (c *consumer) ack(m client.Message) {
	for range maxAttempts {
		if o := c.settle(m, history.Call{Op: history.Ack}); o == history.OK || o == history.Gone {
			return
		}
	}
}

// fail ends a lease in one of the ways that its topic has, other than an ack.
func (c *consumer) fail(m client.Message) {
	call := history.Call{Op: history.Nack}
	switch n := rand.IntN(8); {
	case c.topic.kind == Plain:
	case n == 0:
		call.Op = history.Release
	case n == 1:
		call.Delay = someDelay()
	case n == 2 && c.topic.kind == Tracked:
		call.Op = history.Reject
	default:
		call.Backoff = true
	}
	c.settle(m, call)
}

// settle makes and records a call about a lease.
func (c *consumer) settle(m client.Message, call history.Call) history.Outcome {
	call.Topic, call.Handle = c.topic.name, m.Handle
	ctx, to, start := context.Background(), c.anyNode(), c.now()
	var err error
	switch {
	case call.Op == history.Ack:
		err = to.Ack(ctx, call.Topic, call.Handle)
	case call.Op == history.Extend:
		err = to.Extend(ctx, call.Topic, call.Handle)
	case call.Op == history.Release:
		err = to.Release(ctx, call.Topic, call.Handle)
	case call.Op == history.Reject:
		err = to.Reject(ctx, call.Topic, call.Handle)
	case call.Delay > 0:
		err = to.NackAfter(ctx, call.Topic, call.Handle, call.Delay)
	default:
		err = to.Nack(ctx, call.Topic, call.Handle)
	}
	outcome := outcomeOf(err)
	c.add(to, start, outcome, call)
	return outcome
}
