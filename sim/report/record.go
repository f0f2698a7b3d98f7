package report

import (
	"bytes"
	"slices"
	"time"

	"narad/engine"
	"narad/engine/event"
	"narad/env"
	"narad/sim"
	"narad/sim/campaign"
	"narad/sim/workload"
)

// Recording holds everything observed during a run.
type Recording struct {
	Case      campaign.Case
	Result    workload.Result
	Calls     []workload.Call
	Responses []Response
	Events    []Event
	Disk      []DiskCall
	Crashes   []Crashed
	Lines     []Line  // kernel log: boots, faults, pauses
	State     string  // the state at the end, as text
	PlanFile  string  // the file that the case was read from or written to; "": none
	Patch     string  // the patch of Case.Mutant, with its header
	Needed    *Needed // what the failure requires; nil if not explored
	End       env.Instant

	// These are set for a run of a scenario file.
	Command    string // replays it
	Transcript string
	Causes     []string // see [Causes]
	Unmet      string   // why it fails, even without a violation; "": it passes

	names map[int64]string // names of tasks
	view  workload.View
	lost  []string // files changed by the power loss that is being reported
	order int

	options    workload.Options // for running it again
	stores     []stored
	groups     map[engine.Key]int
	failed     bool
	failedIn   string // the name of the task that has reported the failure
	followed   *copyWatcher
	numberedAt env.Instant // the message numbers of earlier calls mean other messages
}

// Response is a response to a client, with the name of the task that sent it.
type Response struct {
	workload.Response
	At    env.Instant
	Who   string
	Order int

	task int64
}

func (v Response) isProduce() bool { return v.Key.Topic == "" }

// Event is an engine event. Order is its position among all observations.
type Event struct {
	workload.Event
	Order int
}

// Crashed is a crash. Order is its position among all observations.
type Crashed struct {
	workload.Crashed
	Order int
	Files []string // for a power loss: each changed file with its change
}

// DiskCall is a file call, with its task's name.
type DiskCall struct {
	sim.DiskCall
	Who   string
	Order int
}

// Line is a log line, with its task's name.
type Line struct {
	At    env.Instant
	Who   string
	Kind  sim.LineKind
	Text  string
	Order int

	For     time.Duration // see [sim.Line]
	Process string
}

// maxLines limits the number of observations of each kind.
const maxLines = 400_000

// Record runs the case and returns everything that was observed.
func Record(c campaign.Case, o workload.Options) *Recording { return observe(c, o, &copyWatcher{}) }

func observe(c campaign.Case, o workload.Options, f *copyWatcher) *Recording {
	r := &Recording{Case: c, options: o, names: map[int64]string{}}
	w := &workload.Watch{}
	if o.Watch != nil {
		w.Until, w.Detailed = o.Watch.Until, o.Watch.Detailed
	}
	w.Call = func(v workload.Call) { r.Calls = append(r.Calls, v) }
	w.Response = func(at env.Instant, t sim.Task, v workload.Response) {
		response := Response{v, at, r.name(t), r.next(), t.ID()}
		r.Responses = append(r.Responses, response)
		if response.isProduce() && slices.Contains(f.messages, v.Message) {
			f.at202[response.Order] = f.describe(v.Message)
		}
	}
	w.Trace.Write = func(v sim.Write) {
		for _, s := range storedBy(v) {
			s.order = r.order
			r.stores = append(r.stores, s)
			f.wrote(v, s)
		}
	}
	w.Renumber = func(at env.Instant) func() { return r.renumber(at, f) }
	struck := false // the step that has just ended may have changed a disk without a file call
	w.Trace.Step = func(sim.Step) {
		if struck {
			f.now.order = r.order
			f.look(anyNode)
			struck = false
		}
	}
	w.Event = func(v workload.Event) {
		if s, ok := v.Event.(event.ConsumerSnapshot); ok { // the committer reuses its buffer
			s.State.Ahead = slices.Clone(s.State.Ahead)
			v.Event = s
		}
		if len(r.Events) < maxLines {
			r.name(v.Task)
			r.Events = append(r.Events, Event{v, r.next()})
		}
	}
	w.Crashed = func(v workload.Crashed) {
		r.Crashes = append(r.Crashes, Crashed{v, r.next(), r.lost})
		r.lost = nil
		f.now.At, struck = v.At, true
	}
	w.Trace.Power = func(p sim.Power) {
		r.lost = losses(p.Before, p.After)
		for i, file := range r.lost {
			r.lost[i] = file + r.unsynced(p.Machine, file)
		}
	}
	w.Trace.Disk = func(v sim.DiskCall) {
		if len(r.Disk) < maxLines {
			r.Disk = append(r.Disk, DiskCall{v, r.name(v.Task), r.next()})
		}
		f.now.At, f.now.order = v.End, r.order
		f.look(v.Machine)
	}
	w.Trace.Line = func(l sim.Line) {
		if l.Kind == sim.FailureLine {
			if !r.failed {
				r.failed, r.failedIn = true, r.name(l.Task)
			}
			return
		}
		// The other callbacks have what the details say, and in a better form.
		if l.Kind == sim.DetailLine || len(r.Lines) >= maxLines {
			return
		}
		r.Lines = append(r.Lines, Line{l.At, r.name(l.Task), l.Kind, l.Text, r.next(), l.For, l.Process})
		if isFault(l.Kind) {
			f.now.At, struck = l.At, true
		}
	}
	w.End = func(v workload.View) {
		var state bytes.Buffer
		v.Dump(&state)
		r.State = state.String()
		r.view, r.groups = v, v.Groups()
		f.end()
	}
	o.Watch, o.Record = w, true
	r.Result = workload.Run(o)
	r.End = env.Instant(r.Result.Simulated)
	return r
}

// renumber sets aside all that is known about messages. If the run fails before restore is called,
// its failure is about the new numbers.
func (r *Recording) renumber(at env.Instant, f *copyWatcher) (restore func()) {
	stores, responses, followed := r.stores, r.Responses, *f
	r.stores, r.Responses, r.numberedAt = nil, nil, at
	f.copies, f.entries = nil, nil
	return func() {
		if !r.failed {
			r.stores, r.Responses, r.numberedAt = stores, responses, 0
			f.copies, f.entries = followed.copies, followed.entries
		}
	}
}

func (r *Recording) next() int {
	r.order++
	return r.order
}

func (r *Recording) name(t sim.Task) string {
	id := t.ID()
	n, ok := r.names[id]
	if !ok {
		n = t.String()
		r.names[id] = n
	}
	return n
}

// isFault reports whether a line of the log is about an injected fault.
func isFault(kind sim.LineKind) bool {
	switch kind {
	case sim.PauseLine, sim.DiskFaultLine, sim.StallLine, sim.StrikeLine, sim.FaultLine,
		sim.SessionBreakLine:
		return true
	}
	return false
}

// copyPage returns porcupine's visualization of one stored copy's history, or nil if it is empty.
func (r *Recording) copyPage(node string, key engine.Key, offset int64) []byte {
	var page bytes.Buffer
	if r.view.DrawCopy(&page, node, key, offset) != nil {
		return nil
	}
	return page.Bytes()
}
