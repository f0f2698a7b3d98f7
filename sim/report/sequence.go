package report

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"narad/engine/event"
	"narad/env"
	"narad/sim"
	"narad/sim/workload"
)

// sequence is the trace as a sequence diagram, with a row per entry and a column per actor.
type sequence struct {
	Lanes []seqLane
	Rows  []seqRow
	State bool // the rows have a frontier and a high watermark
}

type seqLane struct{ Name, Kind string }

type seqRow struct {
	At, Gap   string // the time, and the time since the row above
	Raw       float64
	Kind, Who string
	Text      string
	Cells     []seqCell
	// HW and Frontier are the failing partition's values after this row.
	HW, Frontier    string
	HWNew, FrontNew bool
	// Needed is the outcome of the run without this call, or "" if that was not tested.
	Needed string
}

// seqCell is one lane in one row.
type seqCell struct {
	On   string // the state of the lane during the row; "" for none
	Dot  string // the kind of the event in this cell; "" for none
	Span bool   // the line from a call to the task that serves it crosses this cell
}

// maxLanes limits the number of lanes. Beyond it the engine's lanes are merged, then the clients'.
const maxLanes = 14

// leaseLanes bounds how many offsets have a lane for their leases.
const leaseLanes = 4

// laneOf returns the lane of an entry.
func (r *Recording) laneOf(e Entry, served map[int64]bool) (name, kind string) {
	switch e.Kind {
	case "client":
		return clientName(e.Who), "client"
	case "disk":
		return "disk", "disk"
	case "fault", "process":
		return "node", "node"
	case "failure":
		return "check", "check"
	}
	if served[e.task] {
		return "requests", "engine"
	}
	return role(e.Who), "engine"
}

var taskNumber = regexp.MustCompile(`#(\d+)$`)

// clientName returns the short name of a client.
func clientName(task string) string {
	name := task[strings.LastIndexByte(task, '/')+1:]
	if _, short, ok := strings.Cut(name, " "); ok {
		name = short // without the node
	}
	if strings.HasPrefix(name, "script#") {
		return "final script"
	}
	return taskNumber.ReplaceAllString(name, " $1")
}

// sequence lays the trace out in lanes.
func (r *Recording) sequence(f Focus, trace []Entry) sequence {
	s := r.sequencer(f)
	s.setLanes(trace)
	q := sequence{Lanes: s.lanes}
	s.changes = r.stateOf(f)
	q.State = len(s.changes) > 0
	// The middle of a scenario is where its fault is.
	if r.Transcript == "" || len(trace) > 10*maxTraceRows {
		trace = shorten(trace)
	}
	for i, e := range trace {
		row := s.row(e)
		if i > 0 {
			row.Gap = gap(e.At - s.before)
		}
		s.before = e.At
		s.state(&row, e)
		q.Rows = append(q.Rows, row)
	}
	return q
}

func (r *Recording) sequencer(f Focus) sequencer {
	s := sequencer{
		r:      r,
		f:      f,
		served: map[int64]bool{},
		names:  map[string]string{},
		calls:  map[string][]workload.Call{},
	}
	for _, c := range r.Calls {
		if c.Task != 0 {
			s.served[c.Task] = true
		}
		if s.names[c.Client] == "" {
			s.names[c.Client] = clientName(c.Client)
		}
		name := s.names[c.Client]
		s.calls[name] = append(s.calls[name], c)
	}
	return s
}

// sequencer builds a sequence, one row at a time.
type sequencer struct {
	r      *Recording
	f      Focus
	served map[int64]bool             // the tasks that served a client's call
	names  map[string]string          // names of clients, by their tasks
	calls  map[string][]workload.Call // by the name of the client
	lanes  []seqLane
	merged map[string]string // lanes that were merged into another
	spans  []held            // leases on the failure's offsets
	before env.Instant       // the time of the previous row

	changes      []change // changes of the partition that are not shown yet
	hw, frontier string
}

// setLanes lists the lanes: clients, leases, engine tasks, the disk, the node. Lanes of one kind
// keep the order of their first entries.
func (s *sequencer) setLanes(trace []Entry) {
	order := []string{"client", "lease", "engine", "disk", "node"}
	seen := map[string]bool{}
	for _, e := range trace {
		name, kind := s.r.laneOf(e, s.served)
		if kind != "check" && !seen[name] {
			seen[name] = true
			s.lanes = append(s.lanes, seqLane{name, kind})
		}
	}
	s.merged = map[string]string{}
	for _, kind := range []string{"engine", "client"} {
		if len(s.lanes) > maxLanes {
			s.merge(kind)
		}
	}
	if s.f.Key.Topic != "" {
		s.leases()
	}
	slices.SortStableFunc(s.lanes, func(a, b seqLane) int {
		return cmp.Compare(slices.Index(order, a.Kind), slices.Index(order, b.Kind))
	})
}

// merge replaces all lanes of a kind by one.
func (s *sequencer) merge(kind string) {
	kept := s.lanes[:0]
	for _, l := range s.lanes {
		if l.Kind == kind {
			s.merged[l.Name] = kind
		} else {
			kept = append(kept, l)
		}
	}
	s.lanes = append(kept, seqLane{kind, kind})
}

// leases adds a lane for the leases of each offset of the failure.
func (s *sequencer) leases() {
	for _, p := range s.r.partitions(s.f) {
		if !p.Focus {
			continue
		}
		for _, o := range s.f.Offsets[:min(len(s.f.Offsets), leaseLanes)] {
			name := fmt.Sprintf("lease of offset %d", o)
			s.lanes = append(s.lanes, seqLane{name, "lease"})
			for _, l := range p.Leases {
				if l.Offset == o {
					s.spans = append(s.spans, l)
				}
			}
		}
	}
}

func (s *sequencer) row(e Entry) seqRow {
	row := seqRow{At: clock(e.At), Raw: seconds(e.At), Kind: e.Kind, Who: e.Who, Text: e.Text}
	if e.Kind == "client" {
		row.Who = clientName(e.Who)
		row.Needed = s.needed(e)
	}
	name, _ := s.r.laneOf(e, s.served)
	name = cmp.Or(s.merged[name], name)
	from, to := -1, -1
	for i, l := range s.lanes {
		c := seqCell{On: s.activity(l, e)}
		if l.Name == name {
			c.Dot, from = e.Kind, i
		}
		showsRequests := l.Name == "requests" || (l.Name != "" && l.Name == s.merged["requests"])
		if e.Kind == "client" && e.task != 0 && showsRequests {
			c.Dot, to = "served", i
		}
		row.Cells = append(row.Cells, c)
	}
	if from >= 0 && to >= 0 {
		for i := min(from, to); i <= max(from, to); i++ {
			row.Cells[i].Span = true
		}
	}
	return row
}

// activity returns a lane's state during an entry: a call awaiting its response, a live process or
// a lease.
func (s *sequencer) activity(l seqLane, e Entry) string {
	switch l.Kind {
	case "client":
		waits := func(c workload.Call) bool {
			return c.Start <= e.At && e.At <= c.End && c.Start < c.End
		}
		if slices.ContainsFunc(s.calls[l.Name], waits) {
			return "call"
		}
		for name, part := range s.merged { // order-free: any match is enough
			if part == l.Name && slices.ContainsFunc(s.calls[name], waits) {
				return "call"
			}
		}
	case "lease":
		at := seconds(e.At)
		for _, h := range s.spans {
			if fmt.Sprintf("lease of offset %d", h.Offset) == l.Name && h.From <= at && at <= h.To {
				if at >= h.Due {
					return "overdue"
				}
				return "leased"
			}
		}
	default:
		if s.down(e) {
			return "down"
		}
		return "alive"
	}
	return ""
}

// down reports whether the node has no process during an entry.
func (s *sequencer) down(e Entry) bool {
	down := false
	for _, c := range s.r.Crashes {
		ofNode := c.Node == s.f.Node || s.f.Node == ""
		earlier := c.At < e.At || (c.At == e.At && c.Order < e.order)
		if !ofNode || !earlier {
			continue
		}
		restarts := func(l Line) bool {
			boots := l.Kind == sim.BootLine && nodeOfProcess(l.Process) == c.Node
			return boots && l.Order > c.Order && l.At <= e.At
		}
		down = !slices.ContainsFunc(s.r.Lines, restarts) // the latest crash decides
	}
	return down
}

// needed returns the outcome of the run without this call.
func (s *sequencer) needed(e Entry) string {
	if s.r.Needed == nil {
		return ""
	}
	for _, c := range s.r.Needed.Calls {
		if c.Start == e.At && c.Client == e.Who && c.Task == e.task {
			return string(c.Without)
		}
	}
	return ""
}

// gap formats the time between a row and the one above it.
func gap(d env.Instant) string {
	switch {
	case d <= 0:
		return ""
	case d < 1_000:
		return fmt.Sprintf("+%d ns", d)
	case d < 1_000_000:
		return fmt.Sprintf("+%.0f µs", float64(d)/1e3)
	case d < 1_000_000_000:
		return fmt.Sprintf("+%.1f ms", float64(d)/1e6)
	}
	return fmt.Sprintf("+%.2f s", float64(d)/1e9)
}

// change is a change of the frontier or the high watermark.
type change struct {
	order    int
	frontier bool
	value    int64
}

// stateOf lists the failing partition's changes in order.
func (r *Recording) stateOf(f Focus) (list []change) {
	if f.Key.Topic == "" {
		return nil
	}
	for _, e := range r.Events {
		if f.Node != "" && e.Node != f.Node {
			continue
		}
		if v, ok := e.Event.Event.(event.LeaseTableOpened); ok && v.Key == f.Key {
			list = append(list, change{e.Order, false, v.HW}, change{e.Order, true, v.State.Committed})
		}
		if v, ok := e.Event.Event.(event.Acked); ok && v.Key == f.Key {
			list = append(list, change{e.Order, true, v.Committed})
		}
		if v, ok := e.Event.Event.(event.Log); ok && v.Key == f.Key {
			if hw, ok := highWatermark(v); ok {
				list = append(list, change{e.Order, false, hw})
			}
		}
	}
	return list
}

// state sets the frontier and the high watermark of a row to their values after its entry.
func (s *sequencer) state(row *seqRow, e Entry) {
	oldHW, oldFrontier := s.hw, s.frontier
	for len(s.changes) > 0 && (s.changes[0].order <= e.order || e.Kind == "failure") {
		text := fmt.Sprint(s.changes[0].value)
		if s.changes[0].frontier {
			s.frontier = text
		} else {
			s.hw = text
		}
		s.changes = s.changes[1:]
	}
	row.HW = s.hw
	row.HWNew = s.hw != oldHW
	row.Frontier = s.frontier
	row.FrontNew = s.frontier != oldFrontier
}

// shorten elides the middle of a long trace.
func shorten(trace []Entry) []Entry {
	n := len(trace) - maxTraceRows
	if n <= 0 {
		return trace
	}
	half := maxTraceRows / 2
	gone := trace[half]
	gone.Text = fmt.Sprintf("… %d more", n)
	gone.Kind = "engine"
	gone.Who = ""
	gone.task = 0
	return slices.Concat(trace[:half], []Entry{gone}, trace[half+n:])
}
