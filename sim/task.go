package sim

import (
	"fmt"
	"iter"
	"runtime/debug"
	"slices"

	"narad/env"
)

type taskState uint8

const (
	stateReady   taskState = iota // in the ready queue
	stateRunning                  // current, or waiting while it unwinds another task
	stateParked                   // until its waiter gets a permit or its timer fires
	stateStalled                  // runnable, but its machine is paused
	stateStarved                  // runnable, but delayed by the policy
	stateDone
)

// task is one thread of control in a process.
type task struct {
	timer    timer
	id       int64
	name     string
	proc     *Process
	fn       func()
	co       *coroutine  // nil before the first step
	waiter   *env.Waiter // where it is parked, nil while it sleeps
	state    taskState
	granted  bool        // the park ended with a permit
	killed   bool        // the task is unwinding, or will at its next park
	dump     bool        // resumed only to record its stack
	priority int64       // used by the Priority policy
	until    env.Instant // the deadline of the park, on the process's clock
	what     string      // the call that it is parked in, for reports
	op       pendingOp   // the file operation that a crash would interrupt
	path     string      // of its latest file call
	at       *place      // the crash site it is at, if any
	call     *call       // the Process.Call that waits for the task; nil: none
	stack    []byte      // the result of dump
	prev     *task       // neighbours in the process's task list
	next     *task
}

// String implements fmt.Stringer.
func (t *task) String() string { return fmt.Sprintf("%s/%s#%d", t.proc, t.name, t.id) }

// killSignal unwinds a killed task.
type killSignal struct{}

// coroutine runs tasks one after another. A finished task's coroutine goes to World.idle, so that
// the next task reuses its goroutine and stack.
type coroutine struct {
	resume func() (struct{}, bool)
	stop   func()
	yield  func(struct{}) bool
	task   *task
	w      *World
	gone   bool // ended by runtime.Goexit
}

func (w *World) newCoroutine() *coroutine {
	c := &coroutine{w: w}
	c.resume, c.stop = iter.Pull(func(yield func(struct{}) bool) {
		c.yield = yield
		for {
			c.run()
			if !yield(struct{}{}) {
				return
			}
		}
	})
	return c
}

// run is the root of every task and runs it to completion. Only runtime.Goexit escapes it, which a
// failed test assertion uses to end the goroutine that called Run.
func (c *coroutine) run() {
	t := c.task
	returned := false
	defer func() {
		t.state = stateDone
		if returned {
			return
		}
		switch v := recover(); {
		case v == nil:
			c.gone = true
		case t.killed: // the kill signal, or a deferred function panicking during the unwind
		default:
			c.w.Fail(&PanicError{Value: v, Task: t.String(), Stack: debug.Stack()})
		}
	}()
	t.fn()
	t.proc.finishChanges(t)
	returned = true
}

// spawn creates a runnable task in p.
func (w *World) spawn(p *Process, name string, fn func()) *task {
	w.acts("starts the task ", name)
	w.lastTask++
	t := &task{id: w.lastTask, name: name, proc: p, fn: fn}
	t.timer.task = t
	if w.sched.Kind == Priority {
		t.priority = 1 + int64(w.draw(1<<32))
	}
	p.tasks.add(t)
	w.stats.Tasks++
	w.mix(uint64(t.id)<<8 | 'g')
	w.enqueue(t)
	return t
}

// enqueue makes t runnable, or stalls it while its machine is paused.
func (w *World) enqueue(t *task) {
	if m := t.proc.machine; m != nil && m.pausedUntil > w.now {
		t.state = stateStalled
		m.stalled = append(m.stalled, t)
		return
	}
	t.state = stateReady
	w.ready.push(t)
}

// step runs t until it parks or ends.
func (w *World) step(t *task) {
	c := t.co
	if c == nil {
		c = w.takeCoroutine()
		c.task, t.co = t, c
	}
	// The caller is the driver, or a task that is unwinding t because it crashed t's process.
	caller := w.current
	w.current = t
	t.state = stateRunning
	w.beat.Store(w.steps)
	c.resume()
	w.current = caller
	if t.state == stateDone {
		w.finish(t)
	}
}

func (w *World) takeCoroutine() *coroutine {
	if n := len(w.idle); n > 0 {
		c := w.idle[n-1]
		w.idle = w.idle[:n-1]
		return c
	}
	return w.newCoroutine()
}

// finish cleans up after a task that ended.
func (w *World) finish(t *task) {
	if c := t.co; c != nil {
		c.task, t.co = nil, nil
		if !c.gone {
			w.idle = append(w.idle, c)
		}
	}
	t.fn = nil
	t.state = stateDone
	p := t.proc
	p.tasks.remove(t)
	if t.call != nil {
		t.call.end(w, t.killed)
	}
	if p.tasks.n == 0 {
		p.drained()
	}
}

// suspend returns control to the driver until the task is resumed. In a killed task it unwinds
// instead of returning.
func (w *World) suspend(t *task) {
	for {
		alive := t.co.yield(struct{}{})
		if !alive || t.killed {
			panic(killSignal{})
		}
		if !t.dump {
			return
		}
		t.dump = false
		t.stack = debug.Stack()
	}
}

// kill unwinds t, which is not running.
func (w *World) kill(t *task) {
	t.killed = true
	w.timers.disarm(&t.timer)
	if t.waiter != nil {
		t.waiter.Sim.Task = nil
		t.waiter = nil
	}
	if t.co == nil {
		w.finish(t)
		return
	}
	w.step(t)
}

// killTasks unwinds p's tasks in start order. A running task (the caller, or a task waiting for the
// caller) unwinds at its next park.
func (w *World) killTasks(p *Process) {
	for t := p.tasks.first; t != nil; {
		next := t.next
		switch t.state {
		case stateRunning:
			t.killed = true
		case stateDone: // ended by runtime.Goexit
			w.finish(t)
		default:
			w.kill(t)
		}
		t = next
	}

	// Runnable tasks were unwound without leaving their queues.
	alive := func(t *task) bool { return t.state != stateDone }
	w.ready.filter(alive)
	if m := p.machine; m != nil {
		m.stalled = slices.DeleteFunc(m.stalled, func(t *task) bool { return !alive(t) })
	}
}

// taskList links a process's tasks in start order.
type taskList struct {
	first, last *task
	n           int
}

func (l *taskList) add(t *task) {
	t.prev = l.last
	if l.last != nil {
		l.last.next = t
	} else {
		l.first = t
	}
	l.last = t
	l.n++
}

func (l *taskList) remove(t *task) {
	if t.prev != nil {
		t.prev.next = t.next
	} else {
		l.first = t.next
	}
	if t.next != nil {
		t.next.prev = t.prev
	} else {
		l.last = t.prev
	}
	t.prev, t.next = nil, nil
	l.n--
}
