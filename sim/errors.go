package sim

import (
	"errors"
	"fmt"
	"runtime/debug"
	"strings"

	"narad/env"
)

var (
	// ErrDead is returned by calls on a dead process's files, directories and locks.
	ErrDead = errors.New("sim: the process is dead")
	// ErrSteps is wrapped by the error that [World.Run] returns at [Options.MaxSteps] or
	// [Options.MaxBurst].
	ErrSteps = errors.New("sim: step limit reached")
	// ErrTime is wrapped by the error that [World.Run] returns when it reaches its time limit.
	ErrTime = errors.New("sim: time limit reached")
	// ErrNoDisk is returned when a task in the outer world tries to open a file.
	ErrNoDisk = errors.New("sim: the outer world has no disk")
)

// PanicError reports that a task panicked.
type PanicError struct {
	Value any
	Task  string
	Stack []byte
}

// Error implements error.
func (e *PanicError) Error() string {
	return fmt.Sprintf("sim: task %s panicked: %v\n\n%s", e.Task, e.Value, e.Stack)
}

// Unwrap returns the panic value if it is an error.
func (e *PanicError) Unwrap() error {
	err, _ := e.Value.(error)
	return err
}

// DeadlockError reports that every task is parked and no timer is pending.
type DeadlockError struct{ Tasks []ParkedTask }

// ParkedTask describes an unfinished task and where it is waiting.
type ParkedTask struct {
	Name  string
	For   string      // the blocking call: park, receive, sync, …
	Until env.Instant // deadline on its process's clock
	Stack string
}

// Running is the [ParkedTask.For] of a task that is not parked, such as the one that asks.
const Running = "running"

// Error implements error.
func (e *DeadlockError) Error() string {
	return fmt.Sprintf("sim: deadlock: %d tasks are blocked forever\n%s", len(e.Tasks), describe(e.Tasks))
}

func describe(tasks []ParkedTask) string {
	var b strings.Builder
	for _, t := range tasks {
		fmt.Fprintf(&b, "\n%s", t)
	}
	return b.String()
}

// String returns the task's name, blocking call, deadline and stack.
func (t ParkedTask) String() string {
	until := ""
	if t.Until != env.Forever {
		until = fmt.Sprintf(" until %v", t.Until.Sub(0))
	}
	return fmt.Sprintf("%s: %s%s\n%s", t.Name, t.For, until, t.Stack)
}

func (w *World) deadlock() error { return &DeadlockError{w.parked()} }

func (w *World) outOfTime() error {
	return fmt.Errorf("%w at %v; tasks:\n%s", ErrTime, w.Now().Sub(0), describe(w.parked()))
}

func (w *World) outOfSteps() error {
	return fmt.Errorf("%w: %d at %v, %d of them in the last millisecond; tasks:\n%s",
		ErrSteps, w.steps, w.Now().Sub(0), w.steps-w.burst.from, describe(w.parked()))
}

// maxStacks bounds the number of stacks in a report.
const maxStacks = 32

// parked describes all tasks. Only the first maxStacks get a stack, because capturing one means
// briefly resuming the task.
func (w *World) parked() []ParkedTask {
	var list []ParkedTask
	add := func(p *Process) {
		for t := p.tasks.first; t != nil; t = t.next {
			list = append(list, w.inspect(t, len(list) < maxStacks))
		}
	}
	add(w.outer)
	for _, m := range w.machines {
		if m.process != nil {
			add(m.process)
		}
	}
	return list
}

// inspect describes where t is waiting.
func (w *World) inspect(t *task, withStack bool) ParkedTask {
	parked := ParkedTask{Name: t.String(), For: t.what, Until: t.until}
	switch {
	case t.co == nil:
		parked.For, parked.Until = "not started", env.Forever
		return parked
	// The task is the caller, or is in the middle of unwinding the caller, and cannot be resumed.
	case t.state == stateRunning:
		parked.For, parked.Until = Running, env.Forever
		if withStack && t == w.current {
			parked.Stack = trimStack(string(debug.Stack()))
		}
		return parked
	case t.state == stateReady:
		parked.For, parked.Until = "runnable", env.Forever
	case t.state == stateStalled:
		parked.For, parked.Until = "stalled: its machine is paused", env.Forever
	case t.state == stateStarved:
		parked.For, parked.Until = "starved", env.Forever
	}
	if withStack {
		// Only a goroutine itself can capture just its own stack, so resume the task briefly. It
		// sees dump in suspend, and yields again without running any of its code.
		state := t.state
		t.dump = true
		t.co.resume()
		t.state = state
		parked.Stack = trimStack(string(t.stack))
		t.stack = nil
	}
	return parked
}

// trimStack drops the kernel's frames from a parked task's stack.
func trimStack(s string) string {
	lines := strings.Split(s, "\n")
	var kept []string
	// After the goroutine's header, each frame takes two lines.
	for i := 1; i+1 < len(lines); i += 2 {
		function, position := lines[i], lines[i+1]
		if !isKernelFrame(function) {
			kept = append(kept, "    "+function, "    "+position)
		}
	}
	return strings.Join(kept, "\n")
}

func isKernelFrame(function string) bool {
	for _, prefix := range []string{"narad/sim.(*", "iter.Pull", "runtime/debug.", "created by "} {
		if strings.HasPrefix(function, prefix) {
			return true
		}
	}
	return false
}
