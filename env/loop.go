package env

import (
	"sync/atomic"
	"time"
)

// Loop is a background task that works in rounds and sleeps in between. Any task may wake or stop
// it.
//
//	l := e.NewLoop()
//	l.Start("cleaner", func() env.Instant {
//		… do the work that is due …
//		return env.Forever // or the time of the next round
//	})
//	l.Wake() // there is new work
//	l.Stop()
type Loop struct {
	wake    Waiter
	task    Group
	stopped atomic.Bool
}

// Again is returned by a round to request the next one immediately.
const Again Instant = -1 << 63

// NewLoop returns a loop that has not started.
func (e *Env) NewLoop() *Loop {
	l := &Loop{task: Group{env: e}}
	l.wake.Init(e)
	return l
}

// Start runs round repeatedly in a new task, starting immediately. Each round returns the time of
// the next, which [Loop.Wake] can bring forward. A loop may be started only once.
func (l *Loop) Start(name string, round func() Instant) {
	e := l.task.env
	l.task.Go(name, func() {
		for !l.Stopped() {
			e.countRounds(1)
			next := round()
			e.countRounds(-1)
			if next != Again {
				l.wake.IdleUntil(next)
			}
		}
	})
}

// Rounds returns how many loops are in a round. The Env must be simulated.
func (e *Env) Rounds() int { return int(e.rounds.Load()) }

func (e *Env) countRounds(n int) {
	if e.rounds != nil {
		e.rounds.Add(int64(n))
	}
}

// Every is like Start, but sleeps for period before each round. Wake has no effect.
func (l *Loop) Every(name string, period time.Duration, round func()) {
	e := l.task.env
	next := e.Now().Add(period)
	l.Start(name, func() Instant {
		if e.Now() >= next {
			round()
			next = e.Now().Add(period)
		}
		return next
	})
}

// Wake ensures that a round starts after this call, unless the loop stops. It never blocks.
func (l *Loop) Wake() { l.wake.Unpark() }

// Stop stops the loop and waits for the current round, which therefore must not call it. Stop is
// idempotent and may be called without Start.
func (l *Loop) Stop() {
	l.stopped.Store(true)
	l.wake.Unpark()
	l.task.Wait()
}

// Stopped reports whether Stop has been called, so that a long round can return early.
func (l *Loop) Stopped() bool { return l.stopped.Load() }
