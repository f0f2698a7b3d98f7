package env

import "runtime"

// YieldUntil is ParkUntil for very short waits, because a timer may be a millisecond late. In the
// real world the task does not sleep: it lets other tasks run, and keeps the processor if there are
// none.
func (w *Waiter) YieldUntil(deadline Instant) bool {
	if w.ch == nil {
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

// Yield lets the tasks run first that are ready. It only saves work, so it does nothing in a
// simulated world, whose scheduler tries all orders anyway.
func (e *Env) Yield() {
	if e.sim == nil {
		runtime.Gosched()
	}
}
