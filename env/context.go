package env

import (
	"context"
	"slices"
	"time"
)

// NewContext is [context.WithCancel] of the background, for use with [Env.OnDone].
func (e *Env) NewContext() (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(context.Background())
	if e.sim == nil {
		return ctx, cancel
	}
	c := &simContext{Context: ctx}
	return c, func() {
		cancel()
		for _, fn := range c.waiting {
			e.Go("context done", *fn)
		}
		c.waiting = nil
	}
}

// simContext keeps its own callbacks, which package context would run on goroutines.
type simContext struct {
	context.Context
	waiting []*func()
}

// OnDone is [context.AfterFunc]. In simulation, ctx must come from [Env.NewContext] or never end.
func (e *Env) OnDone(ctx context.Context, fn func()) (stop func() bool) {
	if e.sim == nil || ctx.Done() == nil {
		return context.AfterFunc(ctx, fn)
	}
	c, entry := ctx.(*simContext), new(fn)
	if c.Err() != nil {
		e.Go("context done", fn)
	} else {
		c.waiting = append(c.waiting, entry)
	}
	return func() bool {
		i := slices.Index(c.waiting, entry)
		if i >= 0 {
			c.waiting = slices.Delete(c.waiting, i, i+1)
		}
		return i >= 0
	}
}

// SleepUnless is like [Env.Sleep], but returns as soon as one of the contexts has ended.
func (e *Env) SleepUnless(d time.Duration, ended ...context.Context) {
	w := e.NewWaiter()
	for _, ctx := range ended {
		defer e.OnDone(ctx, w.Unpark)()
	}
	w.ParkUntil(e.Now().Add(d))
}

// AfterFunc runs fn as a new task after d, unless stop is called first and returns true.
func (e *Env) AfterFunc(d time.Duration, fn func()) (stop func() bool) {
	if e.sim == nil {
		return time.AfterFunc(d, fn).Stop
	}
	over, due := e.NewEvent(), e.Now().Add(d)
	e.Go("timer", func() {
		if !over.WaitUntil(due) {
			over.Set()
			fn()
		}
	})
	return func() bool {
		defer over.Set()
		return !over.IsSet()
	}
}
