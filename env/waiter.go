package env

import "time"

// Waiter is the primitive on which all blocking is built. It holds at most one permit. Only one
// task may park on it, but any task may unpark it.
//
//	w := e.NewWaiter()
//	… give w to the task that will make the condition true …
//	for !condition() { w.Park() }
//
// A permit given before Park is kept, so no wake-up is lost. Park may also consume a stale permit,
// so callers must recheck their condition.
type Waiter struct {
	env   *Env
	ch    chan struct{} // production: capacity 1; an element is the permit
	timer *time.Timer   // production: created on first use, then reused
	next  *Waiter       // production: the next waiter in the relay
	relay *Relay        // production: set on a relay's last waiter and every eighth

	// Sim is reserved for the simulated backend.
	Sim struct {
		Permit bool
		Task   any  // the task parked here, nil when none
		Idle   bool // that task is in [Waiter.IdleUntil]
	}
}

// NewWaiter returns a waiter without a permit.
func (e *Env) NewWaiter() *Waiter {
	w := &Waiter{}
	w.Init(e)
	return w
}

// Init initializes w in place, without a permit, so that it can be embedded in a larger value.
func (w *Waiter) Init(e *Env) {
	w.env = e
	if e.sim == nil {
		w.ch = make(chan struct{}, 1)
	}
}

// simulated reports whether w belongs to a simulated Env, for which Init makes no channel.
func (w *Waiter) simulated() bool { return w.ch == nil }

// Park blocks until it can consume a permit.
func (w *Waiter) Park() {
	if w.simulated() {
		w.env.sim.Park(w, Forever)
		return
	}
	<-w.ch
	if w.next != nil || w.relay != nil {
		w.pass()
	}
}

// ParkUntil blocks until it can consume a permit or the clock reaches deadline, and reports whether
// it consumed one. A deadline in the past makes it a non-blocking poll.
func (w *Waiter) ParkUntil(deadline Instant) bool {
	if w.simulated() {
		return w.env.sim.Park(w, deadline)
	}
	if deadline == Forever {
		<-w.ch
		return true
	}
	select {
	case <-w.ch:
		return true
	default:
	}

	// No permit is ready, so the timer is needed after all.
	d := deadline.Sub(w.env.Now())
	if d <= 0 {
		return false
	}
	if w.timer == nil {
		w.timer = time.NewTimer(d)
	} else {
		w.timer.Reset(d)
	}
	select {
	case <-w.ch:
		w.timer.Stop()
		return true
	case <-w.timer.C:
		return false
	}
}

// IdleUntil is ParkUntil for a background task that has found no work, and will look again when it
// returns. The simulator sometimes ends the wait without a cause, and fails if the task then finds
// work: somebody forgot to wake it.
func (w *Waiter) IdleUntil(deadline Instant) {
	if !w.simulated() {
		w.ParkUntil(deadline)
		return
	}
	w.Sim.Idle = true
	w.env.sim.Park(w, deadline)
	w.Sim.Idle = false
}

// Unpark gives the waiter a permit, unless it already holds one. It never blocks.
func (w *Waiter) Unpark() {
	if w.simulated() {
		w.env.sim.Unpark(w)
		return
	}
	select {
	case w.ch <- struct{}{}:
	default:
	}
}
