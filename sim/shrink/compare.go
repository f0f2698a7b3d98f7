package shrink

import (
	"fmt"
	"runtime/debug"
	"strings"
	"sync"

	"narad/sim"
)

// historyLen is the number of events before a divergence that a report shows.
const historyLen = 12

// Divergence is the first difference between two runs that should be identical.
type Divergence struct {
	Event int64 // number of matching steps and choices before it
	Sides [2]Side
}

// Side is one run's state at a divergence.
type Side struct {
	What  string // the step or choice, or "ended" if the run had finished
	Stack string // the task's stack
	// the preceding events, newest last
	Before  []string
	Skipped int64 // number of earlier events omitted from Before
}

// String describes both sides of the divergence.
func (d *Divergence) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "the two runs were equal for %d steps and choices; then\n", d.Event)
	for i, s := range d.Sides {
		fmt.Fprintf(&b, "\nrun %d: %s\n%s\n", i+1, s.What, s.Stack)
	}
	fmt.Fprintf(&b, "\nbefore it\n  … %d more\n", d.Sides[0].Skipped)
	for i, line := range d.Sides[0].Before {
		fmt.Fprintf(&b, "  %s\n", line)
		if other := d.Sides[1].Before; i < len(other) && other[i] != line {
			fmt.Fprintf(&b, "  %s (run 2)\n", other[i])
		}
	}
	return b.String()
}

// Compare calls run twice, concurrently and in lockstep, and compares every step, choice and trace
// hash. It returns the first difference, or nil if the runs are identical. run must install the
// given trace as [sim.Options.Trace] and run its world to completion.
func Compare(run func(*sim.Trace)) *Divergence {
	l := &lockstep{}
	l.turn = sync.NewCond(&l.mu)
	var group sync.WaitGroup
	for side := range l.sides {
		group.Go(func() {
			run(l.trace(side))
			l.meet(side, event{what: "ended"}, nil)
		})
	}
	group.Wait()
	return l.found
}

// event is a step or a choice of one side.
type event struct {
	what string // set for an event without numbers to compare, such as the end of a run
	kind byte   // 's' for a step, 'c' for a choice
	task int64
	at   int64
	x, y uint64 // a step's number, or a choice's range and value
	hash uint64
	name sim.Task // only for reports; it points into one side's world
}

func (e event) equal(o event) bool {
	o.name = e.name
	return e == o
}

// String implements fmt.Stringer.
func (e event) String() string {
	switch e.kind {
	case 's':
		return fmt.Sprintf("%14.9f step %d: %s runs, hash %016x", float64(e.at)/1e9, e.x, e.name, e.hash)
	case 'c':
		return fmt.Sprintf("%14.9f %s draws %d of %d", float64(e.at)/1e9, e.name, e.y, e.x)
	}
	return e.what
}

// lockstep synchronizes two runs at every event.
type lockstep struct {
	mu     sync.Mutex // guards the fields below
	turn   *sync.Cond
	sides  [2]lockstepSide
	rounds int64 // events that both runs have passed
	left   int   // 1 once the side that waited has described itself in found
	found  *Divergence
}

type lockstepSide struct {
	here   bool // the side is waiting at event
	event  event
	stack  func() string
	ring   [historyLen]event // the latest events that both sides passed
	events int64
}

func (l *lockstep) trace(side int) *sim.Trace {
	return &sim.Trace{
		Step: func(s sim.Step) {
			e := event{kind: 's', task: s.Task.ID(), at: int64(s.At), x: uint64(s.Number), hash: s.Hash, name: s.Task}
			l.meet(side, e, func() string { return parkedStack(s.Task) })
		},
		Choice: func(c sim.Choice) {
			e := event{kind: 'c', task: c.Task.ID(), at: int64(c.At), x: c.N, y: uint64(c.Value), name: c.Task}
			l.meet(side, e, ownStack)
		},
	}
}

// parkedStack describes where a task that is about to run will resume.
func parkedStack(t sim.Task) string {
	p := t.Parked()
	if p.For == sim.Running { // it goes on without a switch, so it is the caller
		p.Stack = ownStack()
	}
	return fmt.Sprintf("%s: %s\n%s", p.Name, p.For, p.Stack)
}

// ownStack returns the stack of the running task, without the frames of this package.
func ownStack() string {
	lines := strings.Split(string(debug.Stack()), "\n")
	var kept []string
	for i := 1; i+1 < len(lines); i += 2 {
		if strings.HasPrefix(lines[i], "runtime/debug.") || strings.HasPrefix(lines[i], "narad/sim/shrink.(*lockstep)") ||
			strings.HasPrefix(lines[i], "narad/sim/shrink.ownStack") || strings.HasPrefix(lines[i], "iter.Pull") {
			continue
		}
		kept = append(kept, "    "+lines[i], "    "+lines[i+1])
	}
	return strings.Join(kept, "\n")
}

// meet waits for the other side's next event and compares the two. After a divergence, neither side
// waits.
func (l *lockstep) meet(side int, e event, stack func() string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	me, other := &l.sides[side], &l.sides[1-side]
	if l.found != nil {
		return
	}
	me.here = true
	me.event = e
	me.stack = stack

	// The first side to arrive waits, and the second compares.
	if !other.here {
		round := l.rounds
		for l.rounds == round && l.found == nil {
			l.turn.Wait()
		}
		if l.found != nil {
			l.found.Sides[side] = me.describe()
			l.left++
			l.turn.Broadcast()
		}
		return
	}

	if e.equal(other.event) {
		me.pass()
		other.pass()
		l.rounds++
		l.turn.Broadcast()
		return
	}
	l.found = &Divergence{Event: l.rounds}
	l.found.Sides[side] = me.describe()
	l.turn.Broadcast()
	for l.left == 0 { // the other side describes its stack from its own goroutine
		l.turn.Wait()
	}
}

// pass moves the side beyond its current event.
func (s *lockstepSide) pass() {
	s.ring[s.events%historyLen] = s.event
	s.events++
	s.here = false
}

// describe returns the side's position. It must be called on the side's own goroutine.
func (s *lockstepSide) describe() Side {
	t := Side{What: s.event.String(), Skipped: max(0, s.events-historyLen)}
	if s.stack != nil {
		t.Stack = s.stack()
	}
	for i := t.Skipped; i < s.events; i++ {
		t.Before = append(t.Before, s.ring[i%historyLen].String())
	}
	return t
}
