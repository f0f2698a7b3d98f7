package engine

import (
	"context"
	"errors"
	"fmt"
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
