package traffic

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"narad/client"
	"narad/sim/history"
)

const (
	maxAttempts = 4 // to produce a message with an ID
	maxBatch    = 6 // of a produce or a consume
)

// produce sends messages at one producer's share of a topic's rate, until ctx ends.
func (t *Traffic) produce(ctx context.Context, topic *topic) {
	perMessage := float64(time.Second) * float64(topic.current().Producers) / topic.current().PerSecond
	for size := 1; Sleep(ctx, time.Duration(2*rand.Float64()*perMessage*float64(size))); {
		size = 1
		switch s := topic.current(); {
		case t.isBacklogged():
		case t.config.Volleys && !s.SQS && oneIn(24):
			t.volley(s)
		default:
			if (t.config.Batches || s.SQS) && oneIn(8) {
				size += rand.IntN(maxBatch)
			}
			t.produceBatch(s, size)
		}
	}
}

func (t *Traffic) isBacklogged() bool {
	n := t.Counts()
	return t.config.Backlog > 0 && n.Accepted-n.Acked > t.config.Backlog
}

// produceBatch sends new messages in one request. It repeats only those with IDs. Others could be
// stored twice by our own doing, which would hide a server that does that.
func (t *Traffic) produceBatch(s *Topic, size int) {
	withID := s.Kind == history.Ordered || s.Kind != history.Plain && !s.SQS && oneIn(2)
	noDedup := withID && s.Kind != history.Ordered && oneIn(8)
	batch := make([]client.Outgoing, size)
	for i := range batch {
		batch[i] = t.newMessage(s, withID)
		batch[i].NoDedup = noDedup
	}
	for attempt := 1; ; attempt++ {
		err := t.send(context.Background(), t.anyNode(), s, batch, size == 1)
		// Some accepted ones are repeated too, as by a producer that has lost the response.
		if !withID || noDedup || attempt == maxAttempts || err == nil && !oneIn(5) {
			return
		}
		time.Sleep(rand.N(4 * t.config.RetryBackoff))
	}
}

// send makes and records one produce. With single, batch has one message, which the client may
// merge with those of other callers.
func (t *Traffic) send(ctx context.Context, to Node, s *Topic, batch []client.Outgoing, single bool) error {
	shared, err := t.request(ctx, to, history.Produce, func() error {
		switch {
		case s.SQS:
			return to.Queue.Send(ctx, batch)
		case single:
			return to.Client.Produce(ctx, batch[0])
		}
		return to.Client.ProduceBatch(ctx, s.Name, batch)
	})
	t.recordProduce(shared, batch)
	if errors.Is(err, client.ErrBadRequest) || errors.Is(err, client.ErrExists) {
		t.Object("API-17", "a valid produce to %s returned: %v", s.Name, err)
	}
	if err != nil {
		time.Sleep(t.config.RetryBackoff)
	}
	return err
}

func (t *Traffic) recordProduce(shared history.Call, batch []client.Outgoing) {
	t.mu.Lock()
	defer t.mu.Unlock()
	calls := make([]history.Call, len(batch))
	for i, out := range batch {
		c := shared
		c.Topic, c.Delay = out.Topic, out.Delay
		if !out.NoDedup {
			c.ID = out.ID
		}
		m := t.describe(&c, out.Key, out.Payload, out.Headers)
		calls[i] = c
		if c.Outcome != history.Refused {
			m.attempts++
			m.Repeats = m.attempts - 1
		}
		if c.Outcome == history.OK {
			if m.Accepted++; m.Accepted == 1 {
				m.Resent, m.AcceptedAt = c.Start, c.End
				t.counts.Accepted++
			}
		}
	}
	t.record(calls...)
}

// Send produces one message to a partition, without an ID or a delay, and returns its name.
func (t *Traffic) Send(at history.Partition) (name string, err error) {
	s := t.topicNamed(at.Topic).current()
	out := t.newMessage(s, false)
	out.Partition, out.Delay = &at.Index, 0
	err = t.send(context.Background(), t.anyNode(), s, []client.Outgoing{out}, true)
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.byPayload[string(out.Payload)].name, err
}

// SendDelayed produces n messages with delays of up to longest to a partition of a tracked topic.
func (t *Traffic) SendDelayed(at history.Partition, n int, longest time.Duration) {
	s, batch := t.topicNamed(at.Topic).current(), make([]client.Outgoing, n)
	for i := range batch {
		batch[i] = t.newMessage(s, false)
		batch[i].Partition, batch[i].Delay = &at.Index, rand.N(longest).Truncate(time.Millisecond)
	}
	_ = t.send(context.Background(), t.anyNode(), s, batch, false) // the history has the outcome
}

// Redrive moves up to limit dead letters from a topic back to their sources.
func (t *Traffic) Redrive(from string, limit int) {
	ctx, to := context.Background(), t.anyNode()
	var result client.RedriveResult
	c, _ := t.request(ctx, to, history.Redrive, func() (err error) {
		result, err = to.Client.Redrive(ctx, from, client.RedriveOptions{Max: limit})
		return err
	})
	if result.Refused > 0 {
		t.Object("RTY-09", "a redrive of %s refused %d messages", from, result.Refused)
	}
	if c.Outcome == history.OK && result.Moved == 0 {
		return
	}
	if c.Topic = from; c.Outcome != history.OK {
		c.Outcome = history.Unknown // it may have failed after it had moved some
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.record(c)
	for _, topic := range t.topics {
		if s := topic.current(); s.DeadLetterTopic == from {
			t.redriven[s.Name] = true
		}
	}
}
