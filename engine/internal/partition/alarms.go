package partition

import (
	"sync"

	"narad/engine/internal/task"
	"narad/env"
	"narad/internal/minheap"
)

// alarms requests jobs at given times. Its task starts with the first alarm, so an engine without
// limits or disk errors has none.
type alarms struct {
	env  *env.Env
	loop *env.Loop

	mu               sync.Mutex // guards the fields below; ordered after queueState.mu
	pending          minheap.Heap[env.Instant, *task.Job]
	earliest         map[*task.Job]env.Instant // of each job's pending alarms
	started, stopped bool
}

func (a *alarms) init(e *env.Env) {
	a.env, a.loop, a.earliest = e, e.NewLoop(), map[*task.Job]env.Instant{}
}

// set requests a job no later than at. It does not block.
func (a *alarms) set(job *task.Job, at env.Instant) {
	if at <= a.env.Now() {
		job.Request()
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if earliest, isSet := a.earliest[job]; a.stopped || (isSet && earliest <= at) {
		return
	}
	a.earliest[job] = at
	a.pending.Push(at, job)
	if !a.started {
		a.started = true
		a.loop.Start("throttle alarm", a.ring)
	} else if a.pending[0].Key == at {
		a.loop.Wake()
	}
}

// ring is one round of the task.
func (a *alarms) ring() env.Instant {
	for {
		job, next := a.popDue()
		if job == nil {
			return next
		}
		job.Request()
	}
}

// popDue removes an alarm that is due, or else returns the time of the next.
func (a *alarms) popDue() (_ *task.Job, next env.Instant) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for len(a.pending) > 0 {
		if next = a.pending[0].Key; next > a.env.Now() {
			return nil, next
		}
		// Skip an alarm that an earlier one for the same job has superseded. The job has run since,
		// and has set its next alarm itself.
		if job := a.pending.Pop().Value; a.earliest[job] == next {
			delete(a.earliest, job)
			return job, next
		}
	}
	return nil, env.Forever
}

func (a *alarms) stop() {
	a.mu.Lock()
	a.stopped = true
	a.mu.Unlock()
	a.loop.Stop()
}
