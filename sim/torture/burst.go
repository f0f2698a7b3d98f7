package torture

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"narad/client"
)

// A burst is many calls at once on one client, which merges them into shared requests. They enter
// the history like any others, so a result or a payload that reaches the wrong caller breaks its
// rules. Calls that must fail are mixed in, and must not affect the rest.

const (
	burstSize  = 24
	burstPause = 4 * time.Second        // at most, between two bursts
	burstWait  = 300 * time.Millisecond // of a burst's consumes
)

// InvalidDelay is the delay of a message that bursts send, and that no topic accepts.
const InvalidDelay = 10_000 * time.Hour

// errGaveUp marks the error of a caller whose own deadline has passed.
var errGaveUp = errors.New("the caller gave up")

func (r *run) burstLoop(rng *rand.Rand) {
	for next := r.clock(); !r.halt.Load(); time.Sleep(100 * time.Millisecond) {
		if r.clock() >= next && r.backlog.Load() <= int64(r.Backlog) {
			r.burst(rng)
			next = r.clock() + below(rng, burstPause)
		}
	}
}

func below(rng *rand.Rand, d time.Duration) time.Duration {
	return time.Duration(rng.Int64N(int64(d)))
}

// burst produces to one topic through one node, consumes, and acks through that node.
func (r *run) burst(rng *rand.Rand) {
	l, topic := r.now(), topicName(rng.IntN(r.Topics))
	crowded := rng.IntN(r.Partitions) // acks share a request only within a partition
	var calls []func()
	for range burstSize {
		m, number := r.newMessageTo(topic, rng)
		if m.Key == nil {
			m.Partition = &crowded
		}
		var timeout time.Duration
		if rng.IntN(8) == 0 && r.Plan != Calm { // there, every outcome must be known
			timeout = 1 + below(rng, 10*time.Millisecond)
		}
		calls = append(calls, func() { r.sendInBurst(l, m, number, timeout) })
	}
	for _, m := range []client.Outgoing{
		{Topic: topic},
		{Topic: topic, Payload: []byte("no such partition"), Partition: new(r.Partitions)},
		{Topic: topic, Payload: []byte("too late"), Partition: &crowded, Delay: InvalidDelay},
	} {
		if rng.IntN(2) == 0 {
			calls = append(calls, func() { r.sendInvalid(l, m) })
		}
	}
	ackAt := r.clock() + burstWait
	for range burstSize {
		twice := rng.IntN(4) == 0
		calls = append(calls, func() { r.ackInBurst(l, topic, ackAt, twice) })
	}

	rng.Shuffle(len(calls), func(i, j int) { calls[i], calls[j] = calls[j], calls[i] })
	var callers sync.WaitGroup
	for _, call := range calls {
		callers.Go(call)
	}
	callers.Wait()
}

// sendInBurst produces a valid message. With a positive timeout it gives up after that time.
func (r *run) sendInBurst(l *server, m client.Outgoing, number int, timeout time.Duration) {
	ctx := context.Background()
	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	call := r.clock()
	err := l.client.Produce(ctx, m)
	switch {
	case err == nil:
		clear(m.Payload) // the buffer is the caller's again
	case errors.Is(err, client.ErrBadRequest), errors.Is(err, client.ErrExists):
		r.violate("message %d is valid, but its produce returned: %v", number, err)
	case ctx.Err() != nil:
		err = errors.Join(errGaveUp, err)
	}
	r.noteProduce(l, call, err, number)
}

func (r *run) sendInvalid(l *server, m client.Outgoing) {
	if l.client.Produce(context.Background(), m) == nil {
		r.violate("the produce of the invalid message %q succeeded", m.Payload)
	}
}

// ackInBurst consumes a message and acks it at the given time, together with a forged handle.
func (r *run) ackInBurst(l *server, topic string, at time.Duration, twice bool) {
	d, got := (&consumer{run: r}).consume(context.Background(), topic, burstWait)
	if !got {
		return
	}
	if d.poison {
		r.finish(d)
		return
	}
	time.Sleep(at - r.clock())

	var others sync.WaitGroup
	defer others.Wait()
	others.Go(func() {
		forged := fmt.Sprintf("%d:%d:1", d.copy.partition, d.copy.offset)
		if l.client.Ack(context.Background(), topic, forged) == nil {
			r.violate("INV-06: the ack of the forged handle %s in %s succeeded", forged, topic)
		}
	})
	if twice {
		others.Go(func() { r.settleAt(l, d, ack) })
	}
	if r.settleAt(l, d, ack) == unknown {
		r.finish(d)
	}
}

// violate records a violation that a client has detected directly.
func (r *run) violate(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.violations = append(r.violations, fmt.Sprintf(format, args...))
}
