package env

import (
	"sync/atomic"
	"time"
)

// Loop is a background task that works in rounds and sleeps between them. Any task may wake or stop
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

// Again is the result of a round that wants the next round at once.
const Again Instant = -1 << 63

// NewLoop returns a loop that has not started.
func (e *Env) NewLoop() *Loop {
	l := &Loop{task: Group{env: e}}
	l.wake.Init(e)
	return l
}

// Start runs round as a task, at once and then over and over. Each round returns the time of the
// next one; [Loop.Wake] brings that forward. A loop starts at most once.
func (l *Loop) Start(name string, round func() Instant) {
	l.task.Go(name, func() {
		for !l.Stopped() {
			if next := round(); next != Again {
				l.wake.ParkUntil(next)
			}
		}
	})
}

// Every is like Start, with a pause of one period before each round. Wake has no effect.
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

// Wake makes sure that a round begins after this call, unless the loop stops. It never blocks.
func (l *Loop) Wake() { l.wake.Unpark() }

// Stop ends the loop and waits for the current round, so a round must not call it. Stop may be
// called twice, and without Start.
func (l *Loop) Stop() {
	l.stopped.Store(true)
	l.wake.Unpark()
	l.task.Wait()
}

// Stopped reports whether Stop was called. A long round asks, to end early.
func (l *Loop) Stopped() bool { return l.stopped.Load() }
