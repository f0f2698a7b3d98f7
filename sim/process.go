package sim

import (
	"fmt"

	"narad/env"
)

// Process is one execution of a program on a machine, from [Machine.Boot] until it crashes or
// exits. The outer world is a process without a machine.
type Process struct {
	w       *World
	machine *Machine // nil: the outer world
	name    string   // machine name
	boot    int      // the machine's boot count
	// mono is the machine's clock, or a copy of it once the process is dead. nil means true time.
	mono    *clock
	origin  int64 // the reading of the process's clock when the machine's clock shows 0
	env     *env.Env
	tasks   taskList
	dead    bool              // crashed or exited: nothing that the process does has an effect
	exited  bool              // all tasks returned; implies dead
	waiters []*env.Waiter     // tasks waiting for the process to end
	seeds   map[string]uint64 // how often each stream was requested

	port     *port         // nil until the process listens
	sessions []*session    // the open ones
	reach    []*env.Waiter // see WatchReach

	atDevice []toDevice // awaiting a flush, on macOS
	unsynced []change   // see Machine.OnUnsynced
}

// String implements fmt.Stringer.
func (p *Process) String() string {
	if p.machine == nil {
		return p.name
	}
	return fmt.Sprintf("%s.%d", p.name, p.boot)
}

// Env returns the process's environment.
func (p *Process) Env() *env.Env { return p.env }

// Machine returns the machine that the process runs on.
func (p *Process) Machine() *Machine { return p.machine }

// Boots returns the process's boot number on its machine, starting at 1.
func (p *Process) Boots() int { return p.boot }

// Alive reports whether the process has neither crashed nor exited.
func (p *Process) Alive() bool { return !p.dead }

// Tasks returns the number of the process's tasks that have not ended.
func (p *Process) Tasks() int { return p.tasks.n }

// Exited reports whether all tasks of the process returned on their own.
func (p *Process) Exited() bool { return p.exited }

// Wait blocks until the process has crashed or exited. It must be called from a task of another
// process.
func (p *Process) Wait() { p.WaitUntil(env.Forever) }

// WaitUntil is like Wait but gives up when true time reaches deadline. It reports whether the
// process has ended.
func (p *Process) WaitUntil(deadline env.Instant) bool {
	t := p.w.self("Wait")
	if t.proc == p {
		panic("sim: a task cannot wait for its own process to end")
	}
	for !p.dead {
		waiter := p.w.outer.env.NewWaiter()
		p.waiters = append(p.waiters, waiter)
		if !p.w.park(p.w.outer, waiter, deadline, "process end") {
			break
		}
	}
	return p.dead
}

// WatchReach unparks waiter whenever reachability may have changed: a link is cut or reopened, a
// process ends, or a pause begins or ends. Protocol models use it in place of heartbeats.
func (p *Process) WatchReach(waiter *env.Waiter) { p.reach = append(p.reach, waiter) }

// reachChanged wakes every waiter that was passed to [Process.WatchReach].
func (w *World) reachChanged() {
	for _, m := range w.machines {
		if p := m.process; p != nil && !p.dead && !w.draining {
			for _, waiter := range p.reach {
				w.unpark(waiter)
			}
		}
	}
}

// die marks the process as dead and unwinds its tasks.
func (p *Process) die() {
	if !p.dead {
		p.end()
	}
	p.w.killTasks(p)
}

// drained exits the process after its last task returns.
func (p *Process) drained() {
	if p.machine == nil || p.dead {
		return
	}
	p.exited = true
	if p.w.Logging() {
		p.w.notef(Line{Kind: ExitLine, Process: p.String()}, "%s: exited", p)
	}
	p.end()
}

// end does what an operating system does when a process ends, whether it crashed or exited.
func (p *Process) end() {
	p.dead = true
	// A power loss restarts the machine's clock, so copy it to keep the dead process's instants
	// valid.
	last := *p.mono
	p.mono = &last
	p.machine.disk.ProcessCrash() // closes its files and releases its locks
	p.dropSessions(true)
	p.w.reachChanged()
	for _, waiter := range p.waiters {
		p.w.unpark(waiter)
	}
	p.waiters = nil
}

// Outcome is the result of [Process.Call].
type Outcome uint8

const (
	Done     Outcome = iota // the function returned
	Died                    // the process died before the function returned, or was already dead
	TimedOut                // the function is still running
)

// String implements fmt.Stringer.
func (o Outcome) String() string { return [...]string{"done", "died", "timed out"}[o] }

// call is the state that Process.Call shares with the task that it started.
type call struct {
	waiter env.Waiter
	ended  bool
	died   bool
}

func (c *call) end(w *World, died bool) {
	c.ended = true
	c.died = died
	w.unpark(&c.waiter)
}

// Call runs fn as a task of the process and waits until it returns or true time reaches deadline.
// Simulated clients use it to make requests; the caller must itself be a task. After TimedOut, fn
// may still be running, so it must not write to variables that a later call uses.
func (p *Process) Call(name string, deadline env.Instant, fn func()) Outcome {
	w := p.w
	w.self("Call")
	if p.dead {
		return Died
	}
	c := &call{}
	c.waiter.Init(w.outer.env)
	t := w.spawn(p, name, fn)
	t.call = c
	for !c.ended {
		if !w.park(w.outer, &c.waiter, deadline, "call") {
			break
		}
	}
	switch {
	case !c.ended:
		return TimedOut
	case c.died:
		return Died
	}
	return Done
}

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
