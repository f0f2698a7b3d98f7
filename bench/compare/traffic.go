package compare

import (
	"context"
	cryptorand "crypto/rand"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"narad/bench/load"
)

// traffic sends labelled messages through a server's clients, and consumes and acks them. Package
// load cannot do that here: it needs an empty queue, and a server that outlives the run.
type traffic struct {
	ctx    context.Context // done after the first error, which is its cause
	fail   context.CancelCauseFunc
	queue  load.Queue
	queues int

	// pending is the load whose messages count. Those of any other are only acked.
	pending atomic.Pointer[sender]
}

// sender is one load of a traffic.
type sender struct {
	id uint64
	// unacked has an element for each message that was sent and is not yet acked. Its capacity
	// limits the backlog.
	unacked   chan struct{}
	delivered func(label)
}

// startTraffic starts the consumers, which run until ctx is done.
func startTraffic(ctx context.Context, q load.Queue, queues int) *traffic {
	t := &traffic{queue: q, queues: queues}
	t.ctx, t.fail = context.WithCancelCause(ctx)
	for range fleetProducers {
		go func() { t.fail(t.consume()) }()
	}
	return t
}

func (t *traffic) consume() error {
	for {
		payload, ack, err := t.queue.Consume(t.ctx)
		if err != nil {
			return fmt.Errorf("consume: %w", err)
		}
		l, ok := labelOf(payload)
		if !ok {
			return errors.New("a message was delivered that was never produced")
		}
		s := t.pending.Load()
		counts := s != nil && s.id == l.sender
		if counts {
			s.delivered(l)
		}
		if err := ack(); err != nil {
			return fmt.Errorf("ack: %w", err)
		}
		if counts {
			select {
			case <-s.unacked:
			default:
				return errors.New("a message was delivered again")
			}
		}
	}
}

// send produces messages of the given size, and waits until all are acked. next waits for the turn
// of a message and says where it goes, or returns false at the end. Both functions are called
// concurrently.
func (t *traffic) send(
	size, backlog int, next func(number int) (label, bool), delivered func(label),
) error {
	s := &sender{id: rand.Uint64(), unacked: make(chan struct{}, backlog), delivered: delivered}
	t.pending.Store(s)
	var numbers atomic.Int64
	var producers sync.WaitGroup
	for range fleetProducers {
		producers.Go(func() {
			payload := make([]byte, size)
			cryptorand.Read(payload) // so that compression cannot shrink what is stored
			for t.ctx.Err() == nil {
				number := int(numbers.Add(1) - 1)
				l, ok := next(number)
				if !ok || !t.reserve(s) {
					return
				}
				l.sender, l.number = s.id, number
				l.put(payload)
				if err := t.queue.Produce(t.ctx, payload); err != nil {
					t.fail(fmt.Errorf("produce: %w", err))
				}
			}
		})
	}
	producers.Wait()
	// Once the whole backlog can be reserved, no message is left in it.
	for i := 0; i < backlog && t.reserve(s); i++ {
	}
	return context.Cause(t.ctx)
}

// reserve waits for room in the backlog. It returns false if the traffic has failed.
func (t *traffic) reserve(s *sender) bool {
	select {
	case s.unacked <- struct{}{}:
		return true
	default:
	}
	select {
	case s.unacked <- struct{}{}:
		return true
	case <-time.After(startLimit):
		t.fail(fmt.Errorf("%d messages are missing, and none has arrived for %v", len(s.unacked), startLimit))
	case <-t.ctx.Done():
	}
	return false
}
