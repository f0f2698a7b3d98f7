package compare

import (
	"context"
	"fmt"
	"sync"

	"github.com/redis/go-redis/v9"

	"narad/bench/load"
)

// go-redis pipelines only the commands that one caller hands it. This file gives Redis what Narad's
// client does by itself: concurrent calls share a round trip, messages are fetched ahead, and a
// consumer does not wait for its ack.

const (
	redisInFlight = 2   // round trips of each kind, as in package client
	redisFetchers = 2   // concurrent XREADGROUPs
	redisFetch    = 100 // messages per XREADGROUP, which is Narad's limit
)

func findPipelinedRedis(string) (system, error) {
	usage := fmt.Sprintf("with concurrent XADDs in one pipeline and concurrent acks in one XACK, %d "+
		"of each in flight, acks in the background, and a prefetch of %d.", redisInFlight, prefetch)
	return redisSystem("Redis pipelined", usage, newPipelinedQueue)
}

type pipelinedQueue struct {
	adds     sharedTrips[[]byte]
	acks     sharedTrips[string]
	messages chan redis.XMessage
	failed   firstError // holds the first error of a fetch or an ack
}

func newPipelinedQueue(ctx context.Context, c *redis.Client, s load.Spec) load.Queue {
	q := &pipelinedQueue{messages: make(chan redis.XMessage, prefetch), failed: make(firstError, 1)}
	q.adds.send = func(payloads [][]byte) error {
		p := c.Pipeline()
		for _, payload := range payloads {
			p.XAdd(ctx, &redis.XAddArgs{Stream: queueName, Values: []any{"p", payload}})
		}
		_, err := p.Exec(ctx)
		return err
	}
	q.acks.send = func(ids []string) error {
		err := c.XAck(ctx, queueName, redisGroup, ids...).Err()
		q.failed.set(err)
		return err
	}
	if s.Mode == load.Full {
		for range redisFetchers {
			go func() { q.failed.set(q.fetch(ctx, c)) }()
		}
	}
	return q
}

func (q *pipelinedQueue) fetch(ctx context.Context, c *redis.Client) error {
	for {
		messages, err := readGroup(ctx, c, redisFetch)
		if err != nil {
			return err
		}
		for _, m := range messages {
			select {
			case q.messages <- m:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	}
}

func (q *pipelinedQueue) Produce(_ context.Context, payload []byte) error {
	return q.adds.do(payload)
}

func (q *pipelinedQueue) Consume(ctx context.Context) ([]byte, func() error, error) {
	select {
	case m := <-q.messages:
		return payloadOf(m), func() error { q.acks.start(m.ID); return nil }, nil
	case err := <-q.failed:
		return nil, nil, err
	case <-ctx.Done():
		return nil, nil, ctx.Err()
	}
}

// sharedTrips sends a lone item at once. Items that arrive while redisInFlight round trips are
// running leave together when one of those ends.
type sharedTrips[T any] struct {
	send func([]T) error

	mu       sync.Mutex
	inFlight int
	waiting  *trip[T]
}

type trip[T any] struct {
	items []T
	done  chan struct{}
	err   error // valid once done is closed
}

func (s *sharedTrips[T]) do(item T) error {
	t := s.join(item)
	if t == nil {
		defer s.leave()
		return s.send([]T{item})
	}
	<-t.done
	return t.err
}

// start is like do, but does not wait for the result.
func (s *sharedTrips[T]) start(item T) {
	if s.join(item) == nil {
		go func() {
			defer s.leave()
			_ = s.send([]T{item})
		}()
	}
}

// join returns the trip that item waits in, or nil if the caller must send it and call leave.
func (s *sharedTrips[T]) join(item T) *trip[T] {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.inFlight < redisInFlight {
		s.inFlight++
		return nil
	}
	if s.waiting == nil {
		s.waiting = &trip[T]{done: make(chan struct{})}
	}
	s.waiting.items = append(s.waiting.items, item)
	return s.waiting
}

// leave passes the place of a finished round trip to the waiting one, if any.
func (s *sharedTrips[T]) leave() {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.waiting
	if t == nil {
		s.inFlight--
		return
	}
	s.waiting = nil
	go func() {
		t.err = s.send(t.items)
		close(t.done)
		s.leave()
	}()
}
