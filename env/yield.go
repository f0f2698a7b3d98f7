package env

import "runtime"

// YieldUntil is ParkUntil for waits so short that a timer, which can fire a millisecond late, would
// overshoot. In production it spins, yielding the processor to other goroutines.
func (w *Waiter) YieldUntil(deadline Instant) bool {
	if w.simulated() {
		return w.env.sim.Park(w, deadline)
	}
	for {
		select {
		case <-w.ch:
			return true
		default:
		}
		if w.env.Now() >= deadline {
			return false
		}
		runtime.Gosched()
	}
}

// Yield lets other runnable tasks go first. It is only an optimization, and does nothing in
// simulation, where the scheduler explores all orders anyway.
func (e *Env) Yield() {
	if e.sim == nil {
		runtime.Gosched()
	}
}
