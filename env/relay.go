package env

import "sync/atomic"

// Relay wakes a group of tasks that will soon contend again, such as writers appending in a loop.
// Each task wakes the next as soon as it is running:
//
//	Start ──► first ──► second ──► … ──► last ──► end
//
//	for … { r.Add(w) }
//	r.Start(end, deadline)
//
// In production the tasks then run back to back on one processor, because the Go scheduler runs a
// newly woken goroutine next, and so they do not contend for locks. On two processors, waking 64
// tasks at once takes nearly twice as long until all have returned (docs/internals/performance.md).
// In simulation all tasks are woken at once and run in any order, which covers every order that a
// relay can produce.
//
// Add and Start must not be called concurrently, or while the relay is under way. Do not use a
// relay for tasks with much work to do after waking: with idle processors, waking them all is
// faster.
type Relay struct {
	first, last *Waiter // the chain being built, linked by Waiter.next
	added       int     // its length
	end         *Waiter // as passed to Start
	deadline    Instant
	underWay    atomic.Bool
}

// relayCheckEvery is the number of tasks woken between deadline checks.
const relayCheckEvery = 8

// Add appends the task that parks on w. That task must eventually call Park, without a deadline,
// because the next task depends on it. In simulation w is unparked immediately.
func (r *Relay) Add(w *Waiter) {
	switch {
	case w.simulated():
		w.Unpark()
		return
	case r.first == nil:
		r.first = w
	default:
		r.last.next = w
	}
	r.last = w
	r.added++
	if r.added%relayCheckEvery == 0 {
		w.relay = r // w's task checks the deadline
	}
}

// Start wakes the first task. The last task unparks end when it wakes, and once the deadline has
// passed so does every eighth. In simulation end is never unparked, because Add has already woken
// every task.
func (r *Relay) Start(end *Waiter, deadline Instant) {
	first := r.first
	if first == nil {
		return
	}
	r.last.relay = r // the last task ends the relay
	r.first, r.last = nil, nil
	r.added = 0
	r.end = end
	r.deadline = deadline
	r.underWay.Store(true)
	first.Unpark()
}

// UnderWay reports whether any task has yet to be woken. It is safe for concurrent use.
func (r *Relay) UnderWay() bool { return r.underWay.Load() }

// pass wakes the next task. w's task calls it on waking.
func (w *Waiter) pass() {
	next, r := w.next, w.relay
	w.next, w.relay = nil, nil
	var end *Waiter
	// Read r before waking the next task, after which the relay may finish and be reused.
	if r != nil {
		isLast := next == nil
		if isLast || w.env.Now() >= r.deadline {
			end = r.end
		}
		if isLast {
			r.underWay.Store(false)
		}
	}
	if next != nil {
		next.Unpark()
	}
	if end != nil {
		end.Unpark()
	}
}
