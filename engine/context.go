package engine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"sync/atomic"
)

// ConsumeContext is like [Engine.Consume], but stops waiting when ctx is done. The error then
// matches both [ErrCancelled] and ctx.Err(), and no message stays leased. The context can only
// shorten the wait: if r.Wait is zero, the call does not wait at all.
//
// Code that runs in the simulator must use [ConsumeRequest.Cancel] instead, because contexts
// depend on real goroutines and clocks.
func (e *Engine) ConsumeContext(ctx context.Context, r *ConsumeRequest) (*Delivery, error) {
	return withContext(ctx, r, func() (*Delivery, error) { return e.Consume(r) })
}

// ConsumeBatchContext is like [Engine.ConsumeBatch], with the cancellation of
// [Engine.ConsumeContext].
func (e *Engine) ConsumeBatchContext(
	ctx context.Context, r *ConsumeRequest, count int,
) ([]*Delivery, error) {
	return withContext(ctx, r, func() ([]*Delivery, error) { return e.ConsumeBatch(r, count) })
}

// ProduceContext is like [Engine.Produce], but stops waiting when ctx is done. An fsync cannot be
// interrupted, so the error then wraps both ctx.Err() and [ErrProduceFailed]: the message may still
// be stored. If ctx was done before the call, it returns ctx.Err() and stores nothing.
func (e *Engine) ProduceContext(ctx context.Context, m Message) error {
	m = m.clone()
	return e.awaitProduce(ctx, func() error { return e.Produce(m) })
}

// ProduceBatchContext is like [Engine.ProduceBatch], with the cancellation of
// [Engine.ProduceContext].
func (e *Engine) ProduceBatchContext(ctx context.Context, topic string, messages []Message) error {
	batch := make([]Message, len(messages))
	for i, m := range messages {
		batch[i] = m.clone()
	}
	return e.awaitProduce(ctx, func() error { return e.ProduceBatch(topic, batch) })
}

// clone copies the buffers, which the caller may reuse while a cancelled produce is still running.
func (m Message) clone() Message {
	m.Key, m.Payload = bytes.Clone(m.Key), bytes.Clone(m.Payload)
	m.Headers, m.Fields = maps.Clone(m.Headers), bytes.Clone(m.Fields)
	return m
}

func (e *Engine) awaitProduce(ctx context.Context, produce func() error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	var result atomic.Pointer[error]
	done := e.env.NewEvent()
	e.env.Go("produce", func() {
		result.Store(new(produce()))
		done.Set()
	})
	defer context.AfterFunc(ctx, done.Set)()
	done.Wait()
	if err := result.Load(); err != nil {
		return *err
	}
	return fmt.Errorf("%w: %w", ErrProduceFailed, ctx.Err())
}

func withContext[T any](ctx context.Context, r *ConsumeRequest, consume func() (T, error)) (T, error) {
	var result T
	err := ErrCancelled
	if ctx.Err() == nil {
		defer context.AfterFunc(ctx, r.Cancel)()
		result, err = consume()
	}
	if errors.Is(err, ErrCancelled) && ctx.Err() != nil {
		err = fmt.Errorf("%w: %w", err, ctx.Err())
	}
	return result, err
}
