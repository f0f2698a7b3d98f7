package sim

// Quiet reports whether the process is quiescent: every task is parked on a waiter, and none is
// runnable, starved, paused or inside a file call. No operation is then half done, so a checker can
// test invariants that hold only at rest.
func (p *Process) Quiet() bool {
	if p.machine != nil && p.machine.pausedUntil > p.w.now {
		return false
	}
	for t := p.tasks.first; t != nil; t = t.next {
		if t.state != stateParked || t.waiter == nil {
			return false
		}
	}
	return true
}
