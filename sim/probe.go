package sim

import (
	"slices"

	"narad/env"
)

// A lost wake-up is usually hidden by the next one. So the world sometimes probes the tasks of a
// quiescent process that are idle without a deadline (env.Waiter.IdleUntil): it lets each look for
// work, while no other task runs and no time passes. A probe that finds none takes no step and
// makes no choice, and so does not change the run.

// probeEvery is how often time advances between probes, plus once for each task that they visit.
const probeEvery = 64

// probe is the state of the probes.
type probe struct {
	wait int   // how often time has yet to advance
	task *task // the one that is being probed, or nil
}

func (w *World) probeIsDue() bool {
	w.probe.wait--
	return w.probe.wait < 0
}

func (w *World) probeIdleTasks() {
	w.probe.wait = probeEvery + w.tasks()
	for _, m := range w.machines {
		p := m.process
		if m.OnMissedWake == nil || p == nil || p.dead || !p.Quiet() {
			continue
		}
		// A loop that waits within a round may be about to wake another.
		for t := p.tasks.first; t != nil && p.env.Rounds() == 0 && !w.stopped; t = t.next {
			idle := t.waiter != nil && t.waiter.Sim.Idle && t.until == env.Forever
			if !idle || slices.Contains(m.Unprobed, t.name) {
				continue
			}
			w.probe.task = t
			t.waiter.Sim.Task, t.waiter, t.granted = nil, nil, true
			w.step(t)
			w.probe.task = nil
		}
	}
}

// probeParks handles a park of the probed task, and reports whether it should return at once.
func (w *World) probeParks(waiter *env.Waiter, until env.Instant) bool {
	switch {
	case waiter.Sim.Permit:
		waiter.Sim.Permit = false
		return true
	case until != env.Forever:
		w.acts("sets ", "a timer")
	}
	return false // it is idle again, or waits for a lock
}

// acts ends the probe, if there is one, because its task has found work.
func (w *World) acts(verb, object string) {
	if t := w.probe.task; t != nil {
		w.probe.task = nil
		t.proc.machine.OnMissedWake(t.name, verb+object)
	}
}
