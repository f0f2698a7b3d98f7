package traffic

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"narad/client"
	"narad/sim/history"
)

// A burst is many calls at once on one client, which merges them into shared requests. A volley is
// several produces that reach one node at once in requests of their own, so that they share a round
// of its event loop and a sync. Both mix in calls that must fail. The valid ones enter the history
// like any others, so a result or a payload that reaches the wrong caller breaks its rules.

const (
	burstSize  = 24
	burstPause = 4 * time.Second        // at most, between two bursts
	burstWait  = 300 * time.Millisecond // of a burst's consumes
)

// InvalidDelay is the delay of a message that bursts send, and that no topic accepts.
const InvalidDelay = 10_000 * time.Hour

type refusalKey struct{}

// MustBeRefused reports whether ctx is that of a request in a volley that is invalid on purpose.
func MustBeRefused(ctx context.Context) bool { return ctx.Value(refusalKey{}) != nil }

func (t *Traffic) sendBursts(ctx context.Context) {
	topics := slices.DeleteFunc(t.allTopics(), func(topic *topic) bool {
		return topic.current().SQS || topic.current().Producers == 0
	})
	for more := true; more; more = Sleep(ctx, rand.N(burstPause)) {
		if !t.isBacklogged() {
			t.burst(pick(topics...))
		}
	}
}

// burst produces to one topic through one node, consumes, and acks through that node.
func (t *Traffic) burst(topic *topic) {
	to, s := t.anyNode(), topic.current()
	crowded := rand.IntN(s.Partitions) // acks share a request only within a partition
	var calls []func()
	for range burstSize {
		out := t.newMessage(s, s.Kind != history.Plain && oneIn(2))
		if out.Key == nil {
			out.Partition = &crowded
		}
		calls = append(calls, func() { t.sendInBurst(to, s, out) })
	}
	for _, out := range []client.Outgoing{
		{Topic: s.Name},
		{Topic: s.Name, Payload: []byte("no such partition"), Partition: new(s.Partitions)},
		{Topic: s.Name, Payload: []byte("too late"), Partition: &crowded, Delay: InvalidDelay},
	} {
		calls = append(calls, func() {
			if oneIn(2) && to.Client.Produce(context.Background(), out) == nil {
				t.Object("INV-35", "the produce of the invalid message %q succeeded", out.Payload)
			}
		})
	}
	ackAt := t.Now() + burstWait
	for range burstSize {
		calls = append(calls, func() { t.ackInBurst(to, topic, ackAt) })
	}

	var callers sync.WaitGroup
	for _, i := range rand.Perm(len(calls)) {
		callers.Go(calls[i])
	}
	callers.Wait()
}

// sendInBurst produces a valid message. Now and then it gives up early.
func (t *Traffic) sendInBurst(to Node, s *Topic, out client.Outgoing) {
	ctx, cancel := context.Background(), func() {}
	if !t.config.Prompt && oneIn(8) {
		ctx, cancel = context.WithTimeout(ctx, 1+rand.N(10*time.Millisecond))
	}
	defer cancel()
	if t.send(ctx, to, s, []client.Outgoing{out}, true) == nil {
		clear(out.Payload) // the buffer is the caller's again
	}
}

// ackInBurst consumes a message and acks it at the given time, together with a forged handle.
func (t *Traffic) ackInBurst(to Node, topic *topic, at time.Duration) {
	batch := t.receive(context.Background(), topic, 1, burstWait)
	if len(batch) == 0 {
		return
	}
	l, ack := batch[0], history.Call{Op: history.Ack}
	if l.Poison {
		t.Finish(l)
		return
	}
	time.Sleep(at - t.Now())

	var others sync.WaitGroup
	defer others.Wait()
	others.Go(func() {
		forged := fmt.Sprintf("%d:%d:1", l.Partition.Index, l.delivery.Offset)
		if to.Client.Ack(context.Background(), l.Partition.Topic, forged) == nil {
			t.Object("INV-06", "the ack of the forged handle %s in %s succeeded", forged, l.Partition.Topic)
		}
	})
	if oneIn(4) {
		others.Go(func() { t.settle(to, l, ack) })
	}
	if o := t.settle(to, l, ack); o != history.OK && o != history.Gone {
		t.Finish(l)
	}
}

func (t *Traffic) volley(s *Topic) {
	to := t.anyNode()
	var callers sync.WaitGroup
	defer callers.Wait()
	for range 3 + rand.IntN(6) {
		if oneIn(3) {
			callers.Go(func() { t.sendRefused(to, s) })
			continue
		}
		batch := []client.Outgoing{t.newMessage(s, s.Kind != history.Plain && oneIn(2))}
		callers.Go(func() { _ = t.send(context.Background(), to, s, batch, oneIn(2)) }) // it is recorded
	}
}

// sendRefused produces a batch in which one message names a partition that does not exist. The
// history knows none of its payloads, so delivering one is a violation too.
func (t *Traffic) sendRefused(to Node, s *Topic) {
	batch := slices.Repeat([]client.Outgoing{{Payload: []byte("in a refused batch")}}, 1+rand.IntN(3))
	batch[rand.IntN(len(batch))].Partition = new(s.Partitions)
	ctx := context.WithValue(context.Background(), refusalKey{}, true)
	if to.Client.ProduceBatch(ctx, s.Name, batch) == nil {
		t.Object("WAL-02", "a produce to %s/%d, which does not exist, got a 202", s.Name, s.Partitions)
	}
}
