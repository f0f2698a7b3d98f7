package env

import "sync/atomic"

// Relay wakes many tasks that will soon meet again, such as writers that append in a loop. Each
// task wakes the next one as soon as it is awake itself:
//
//	Start ──► first ──► second ──► … ──► last ──► end
//
//	for … { r.Add(w) }
//	r.Start(end, deadline)
//
// In the real world the tasks then run one after the other on one processor, because a processor
// continues with the task that it has just woken. So they do not wait for each other at locks. On
// two processors, waking 64 tasks at once takes nearly twice as long until all of them are back
// (docs/performance.md). In the simulated world all tasks are woken at once and run in any order,
// which includes every order of a relay.
//
// Only one task at a time may call Add and Start, and no task while the relay is under way. Do not
// use a relay for tasks that have much to do after they wake: as long as processors are idle, it is
// faster to wake them all at once.
type Relay struct {
	first, last *Waiter
	end         *Waiter
	deadline    Instant
	added       int
	under       atomic.Bool
}

// relayLook is the number of tasks between two looks at the clock.
const relayLook = 8

// Add appends the task that parks at w. The task must do so sooner or later, by Park and without a
// deadline, because the next task waits for it. In the simulated world it gets its permit now.
func (r *Relay) Add(w *Waiter) {
	switch {
	case w.ch == nil:
		w.Unpark()
		return
	case r.first == nil:
		r.first = w
	default:
		r.last.next = w
	}
	r.last = w
	if r.added++; r.added%relayLook == 0 {
		w.relay = r
	}
}

// Start wakes the first task. The last one gives a permit to end when it is awake. Once the
// deadline has passed, one task in eight also gives end a permit. In the simulated world end gets
// none, because no task is left to be woken.
func (r *Relay) Start(end *Waiter, deadline Instant) {
	first := r.first
	if first == nil {
		return
	}
	r.last.relay = r
	r.first, r.last, r.added, r.end, r.deadline = nil, nil, 0, end, deadline
	r.under.Store(true)
	first.Unpark()
}

// UnderWay reports whether a task is still to be woken. Any task may call it.
func (r *Relay) UnderWay() bool { return r.under.Load() }

// pass wakes the next task. The task of w calls it when it has just woken.
func (w *Waiter) pass() {
	next, r := w.next, w.relay
	w.next, w.relay = nil, nil
	var end *Waiter
	// read r before waking the next task: afterwards the relay may have ended and begun anew
	if r != nil {
		end = r.end
		if next == nil {
			r.under.Store(false)
		} else if w.env.Now() < r.deadline {
			end = nil
		}
	}
	if next != nil {
		next.Unpark()
	}
	if end != nil {
		end.Unpark()
	}
}
