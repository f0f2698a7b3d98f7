package workload

import (
	"fmt"
	"io"
	"slices"
	"time"

	"narad/engine"
	"narad/env"
	"narad/sim"
	"narad/sim/check"
	"narad/sim/disk"
)

// This file has the hooks through which package report observes a run: its calls, events and
// crashes, and its state at the end. They check nothing, and must not change the run.

// Watch observes a run, for reports. Any function may be nil, and none may affect the run. Times
// are true time, not a machine's clock. A Watch holds per-run state and must not be reused.
type Watch struct {
	Trace sim.Trace     // simulator kernel events
	Until time.Duration // if not 0, end the run at this instant with [sim.ErrTime]
	// Detailed asks for every event, even from engines that otherwise report only what a server
	// logs.
	Detailed bool

	Began   func(plan string, nodes int, traffic time.Duration)
	Call    func(Call)    // a client's request has ended
	Event   func(Event)   // an engine has reported an event
	Crashed func(Crashed) // a machine has crashed
	End     func(View)    // the run is over, and its tasks still exist
	Done    func(Result)

	Response func(env.Instant, sim.Task, Response) // a task responds to a client
	// Renumber is called when a script begins to number its messages from 0 again. The function
	// that it returns is called when the script returns or is unwound.
	Renumber func(env.Instant) (restore func())

	open     []*seenCall     // calls in progress
	messages map[int64][]int // the next produce's messages, by client task
}

// Call is a client request.
type Call struct {
	Client     string // the client's task
	Node, Name string
	Number     int   // its number for Limits.Without, or -1 if it cannot be skipped
	Task       int64 // ID of the task that served it, or 0
	Start, End env.Instant
	Outcome    sim.Outcome
	Draining   bool
	Pending    bool  // it had no response when the run ended
	Messages   []int // IDs of the messages that it produces
}

// Event is an engine event.
type Event struct {
	At    env.Instant
	Clock env.Instant // reading of the process's clock
	Node  string
	Boot  int
	Task  sim.Task // the task that reported it
	Event engine.Event
}

// Crashed describes a process crash or power loss.
type Crashed struct {
	At   env.Instant
	Node string
	Boot int
	Kind sim.CrashKind
	Lost disk.Report
	Task sim.Task // the task that caused the crash, or the zero Task for a timer
}

// trace returns the kernel trace, or nil if there is no watch.
func (w *Watch) trace() *sim.Trace {
	if w == nil {
		return nil
	}
	return &w.Trace
}

func (w *Watch) begin(r *run) {
	if w == nil {
		return
	}
	if w.Began != nil {
		w.Began(r.plan.String(), r.plan.Machines, r.plan.Traffic)
	}
	if w.End != nil {
		inner := w.Trace.End
		w.Trace.End = func() {
			if inner != nil {
				inner()
			}
			w.End(View{r})
		}
	}
}

func (w *Watch) done(r Result) {
	if w == nil {
		return
	}
	for _, s := range w.open {
		s.call.End = s.run.w.Now()
		s.call.Pending = true
		w.Call(s.call)
	}
	if w.Done != nil {
		w.Done(r)
	}
}

func (w *Watch) limit(d time.Duration) time.Duration {
	if w != nil && w.Until > 0 {
		return min(d, w.Until)
	}
	return d
}

func (w *Watch) listen(n *node, next func(engine.Event)) func(engine.Event) {
	if w == nil || w.Event == nil {
		return next
	}
	boot := n.boots
	return func(v engine.Event) {
		w.event(n.run, n.m, boot, v)
		next(v)
	}
}

func (w *Watch) event(r *run, m *sim.Machine, boot int, v engine.Event) {
	if w == nil || w.Event == nil {
		return
	}
	e := Event{At: r.w.Now(), Node: m.Name(), Boot: boot, Task: r.w.Current(), Event: v}
	if p := m.Process(); p != nil {
		e.Clock = p.Env().Now()
	}
	w.Event(e)
}

// Above is an event of a package above the engine: a replica group, a move or a fan-out.
type Above struct{ Event any }

// IsEvent implements [engine.Event].
func (Above) IsEvent() {}

func (w *Watch) above(n *node, v any) {
	if w != nil {
		w.event(n.run, n.m, n.boots, Above{v})
	}
}

func (w *Watch) crashed(n *node, kind sim.CrashKind, lost disk.Report) {
	if w != nil && w.Crashed != nil {
		w.Crashed(Crashed{n.run.w.Now(), n.name, n.boots, kind, lost, n.run.w.Current()})
	}
}

// seenCall is an observed call in progress.
type seenCall struct {
	watch *Watch
	run   *run
	call  Call
}

// noNumber is the Number of a call that cannot be skipped.
const noNumber = -1

func (w *Watch) call(n *node, name string, number int) *seenCall {
	if w == nil || w.Call == nil {
		return nil
	}
	r := n.run
	client := r.w.Current()
	c := Call{
		Client:   client.String(),
		Node:     n.name,
		Name:     name,
		Number:   number,
		Start:    r.w.Now(),
		Draining: r.draining,
		Messages: w.messages[client.ID()],
	}
	delete(w.messages, client.ID())
	s := &seenCall{w, r, c}
	w.open = append(w.open, s)
	return s
}

// produces records the messages of the running client's next call.
func (w *Watch) produces(r *run, ids []int) {
	if w == nil || w.Call == nil {
		return
	}
	if w.messages == nil {
		w.messages = map[int64][]int{}
	}
	w.messages[r.w.Current().ID()] = ids
}

func (w *Watch) renumber(r *run) (restore func()) {
	if w == nil || w.Renumber == nil {
		return func() {}
	}
	return w.Renumber(r.w.Now())
}

// runs records the task that serves the call.
func (s *seenCall) runs() {
	if s != nil {
		s.call.Task = s.run.w.Current().ID()
	}
}

func (s *seenCall) ended(o sim.Outcome) {
	if s == nil {
		return
	}
	w := s.watch
	if i := slices.Index(w.open, s); i >= 0 {
		w.open = slices.Delete(w.open, i, i+1)
	}
	s.call.End = s.run.w.Now()
	s.call.Outcome = o
	w.Call(s.call)
}

// View gives access to a finished run before its tasks are unwound. It is only valid during the
// call to Watch.End.
type View struct{ run *run }

// Nodes returns the checkers of the nodes.
func (v View) Nodes() (nodes []*check.Node) {
	for _, n := range v.run.nodes {
		nodes = append(nodes, n.check)
	}
	return nodes
}

// DrawCopy writes porcupine's picture of the calls on a message that a node or its cluster has
// delivered; see [history.History.DrawCopy].
func (v View) DrawCopy(w io.Writer, at string, key engine.Key, offset int64) error {
	i := slices.IndexFunc(v.run.nodes, func(n *node) bool { return n.name == at })
	return v.run.nodes[max(i, 0)].history.DrawCopy(w, key.Topic, int(key.Partition), offset)
}

// Groups returns the group of each replicated partition, counting from 1.
func (v View) Groups() map[engine.Key]int {
	if v.run.cluster == nil || v.run.cluster.quorum == nil {
		return nil
	}
	groups, s := map[engine.Key]int{}, v.run.cluster.quorum.State()
	for _, topic := range s.TopicNames() {
		for p, a := range s.Placement(topic).All() {
			if a.Replicated() {
				groups[engine.Key{Topic: topic, Partition: int32(p)}] = a.Group
			}
		}
	}
	return groups
}

// Dump writes the state of every node, and the position of each task.
func (v View) Dump(out io.Writer) {
	r := v.run
	fmt.Fprintf(out, "state at %v, step %d, %d choices made\n",
		r.w.Now().Sub(0), r.w.Steps(), r.w.Drawn())
	fmt.Fprintf(out, "traffic ended: %t, faults healed: %t, drained: %t, %d client calls, %d strikes\n\n",
		r.stopping, r.draining, r.drained, r.operations, r.strikes)
	for _, n := range r.nodes {
		state := "down"
		switch {
		case n.engine != nil:
			state = "serving"
		case n.proc != nil && n.proc.Alive():
			state = "recovering"
		}
		fmt.Fprintf(out, "%s: %s, boot %d\n", n.name, state, n.boots)
		n.check.Dump(out)
		fmt.Fprintln(out)
	}
	fmt.Fprintln(out, "tasks")
	for _, t := range r.w.Parked() {
		fmt.Fprintf(out, "%s\n", t)
	}
}
