package sim

// Quiet reports whether every task of the process waits for time to pass or for an event from
// outside. A process waits so when each task is parked on a waiter without a permit; no task is
// runnable, set aside by the policy, stalled with its machine or inside a file call. At such an
// instant no operation is half done, so a checker can test the rules that hold at rest.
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
