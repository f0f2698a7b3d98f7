package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"narad/committer"
	"narad/engine"
	"narad/engine/event"
	"narad/env"
	"narad/sim"
	"narad/sim/workload"
)

// laneSet collects lanes by name, in the order of their first items.
type laneSet struct {
	lanes []*lane
	named map[string]*lane
}

func (s *laneSet) add(name string, i item) {
	l := s.named[name]
	if l == nil {
		if s.named == nil {
			s.named = map[string]*lane{}
		}
		l = &lane{Name: name}
		s.named[name] = l
		s.lanes = append(s.lanes, l)
	}
	l.Items = append(l.Items, i)
}

func (s *laneSet) sorted() []*lane {
	slices.SortStableFunc(s.lanes, func(a, b *lane) int { return strings.Compare(a.Name, b.Name) })
	return s.lanes
}

// downsample merges adjacent items of the same kind that are too close to tell apart, until the
// lane has at most limit items, or only one of each kind.
func (l *lane) downsample(end float64, limit int) {
	slices.SortStableFunc(l.Items, func(a, b item) int { return cmp.Compare(a.From, b.From) })
	kinds := map[string]bool{}
	for _, i := range l.Items {
		kinds[i.Kind] = true
	}
	const nanosecond = 1e-9 // a run may fail at time 0
	for grain := max(end/4000, nanosecond); len(l.Items) > max(limit, len(kinds)); grain *= 2 {
		var kept []item
		counts := map[int]int{}
		newest := map[string]int{} // by kind
		for _, i := range l.Items {
			at, ok := newest[i.Kind]
			if ok && i.From-kept[at].From < grain {
				counts[at]++
				kept[at].To = max(kept[at].To, i.To)
				continue
			}
			newest[i.Kind] = len(kept)
			kept = append(kept, i)
		}
		for at, n := range counts { // order-free: each entry is independent
			kept[at].Text = fmt.Sprintf("%d more, starting with: %s", n, kept[at].Text)
		}
		l.Items = kept
	}
}

// nodeLanes plots each node's state over time, and the faults.
func (r *Recording) nodeLanes() []*lane {
	var s laneSet
	r.addNodeStates(&s)
	s.sorted() // the nodes by name, and the faults below them
	r.addFaults(&s)
	return s.lanes
}

// addNodeStates adds a lane for each node, which shows when it was recovering, serving or down.
func (r *Recording) addNodeStates(s *laneSet) {
	type change struct {
		at   env.Instant
		node string
		to   string
	}
	var changes []change
	for _, l := range r.Lines {
		what := map[sim.LineKind]string{sim.BootLine: "recovering", sim.ExitLine: "down"}[l.Kind]
		if what != "" {
			node := nodeOfProcess(l.Process)
			changes = append(changes, change{l.At, node, what})
		}
	}
	for _, e := range r.Events {
		if _, ok := e.Event.Event.(event.Opened); ok {
			changes = append(changes, change{e.At, e.Node, "serving"})
		}
	}
	for _, c := range r.Crashes {
		changes = append(changes, change{c.At, c.Node, "down"})
	}
	slices.SortStableFunc(changes, func(a, b change) int { return cmp.Compare(a.at, b.at) })

	// Each state lasts until the node's next change, or until the end of the run.
	last := map[string]change{}
	for _, c := range changes {
		if p, ok := last[c.node]; ok {
			s.add(c.node, item{seconds(p.at), seconds(c.at), p.to, c.node + " " + p.to, p.to})
		}
		last[c.node] = c
	}
	for _, p := range changes {
		if last[p.node] == p {
			s.add(p.node, item{seconds(p.at), seconds(r.End), p.to, p.node + " " + p.to, p.to})
		}
	}
}

// addFaults adds one lane for the crashes, and one for all other faults.
func (r *Recording) addFaults(s *laneSet) {
	for _, c := range r.Crashes {
		kind := "crash"
		if c.Kind == sim.PowerFailure {
			kind = "power"
		}
		s.add("crashes", item{seconds(c.At), seconds(c.At), kind, c.Node + ": " + crashWords(c), ""})
	}
	for _, l := range r.Lines {
		if i, ok := otherFault(l); ok && !brief(l.Text) {
			s.add("other faults", i)
		}
	}
	for _, c := range r.Disk {
		if c.Span() >= minStall {
			text := fmt.Sprintf("disk stall: %v %s took %v", c.Op, c.Path, c.Span())
			s.add("other faults", item{seconds(c.Start), seconds(c.End), "stall", text, ""})
		}
	}
}

// minStall is the shortest file call that the page shows as a stall.
const minStall = 20 * time.Millisecond

func otherFault(l Line) (item, bool) {
	var kind string
	switch l.Kind {
	case sim.PauseLine:
		kind = "pause"
	case sim.StarvationLine:
		kind = "starve"
	case sim.DiskFaultLine, sim.StallLine:
		kind = "fault"
	default:
		return item{}, false
	}
	return item{seconds(l.At), seconds(l.At.Add(l.For)), kind, l.Text, ""}, true
}

// clients draws the calls of each client.
func (r *Recording) clients() []*lane {
	events := map[int64][]string{} // engine events, by the task that served the call
	for _, e := range r.Events {
		id := e.Task.ID()
		switch e.Event.Event.(type) {
		case event.Accepted, event.Delivered, event.Acked, event.HandleRefused, event.LeaseExtended,
			event.LeaseEnded:
			if len(events[id]) < 20 {
				events[id] = append(events[id], e.words())
			}
		}
	}
	var s laneSet
	for _, c := range r.Calls {
		kind := c.Name
		switch kind {
		case "produce", "consume", "settle":
		default:
			kind = "call"
		}
		if c.Outcome != sim.Done || c.Pending {
			kind = "unanswered"
		}
		text := callWords(c)
		for _, t := range events[c.Task] {
			text += "\n" + t
		}
		if c.Name == "consume" && c.Outcome == sim.Done && len(events[c.Task]) == 0 {
			text += "\nno message delivered"
			kind = "empty"
		}
		s.add(clientName(c.Client), item{seconds(c.Start), seconds(c.End), kind, text, callName(c)})
	}
	return s.sorted()
}

// callName returns the label for a call's span.
func callName(c workload.Call) string {
	if len(c.Messages) == 0 {
		return c.Name
	}
	return fmt.Sprintf("%s m%d", c.Name, c.Messages[0])
}

// tasks draws the events and the file calls of each kind of engine task.
func (r *Recording) tasks() []*lane {
	var s laneSet
	for _, e := range r.Events {
		s.add(e.Node+" "+role(r.names[e.Task.ID()]),
			item{seconds(e.At), seconds(e.At), eventKind(e.Event.Event), e.words(), ""})
	}
	for _, c := range r.Disk {
		s.add(c.Machine+" "+role(c.Who),
			item{seconds(c.Start), seconds(c.End), diskKind(c.Op), diskWords(c), ""})
	}
	return s.sorted()
}

// role returns the name of a task without its process and number.
func role(task string) string {
	_, name, _ := strings.Cut(task, "/")
	name, _, _ = strings.Cut(name, "#")
	return name
}

func eventKind(v engine.Event) string {
	switch v := v.(type) {
	case event.Consumer:
		switch v.Event.(type) {
		case committer.WindowWritten:
			return "window"
		case committer.WrittenOut:
			return "writeout"
		case committer.Primed:
			return "prime"
		}
	case event.Leased, event.Delivered:
		return "lease"
	case event.Acked:
		return "ack"
	}
	return "event"
}

func diskKind(op sim.Op) string {
	switch op {
	case sim.OpRead:
		return "read"
	case sim.OpWrite:
		return "write"
	case sim.OpSync, sim.OpSyncDir:
		return "sync"
	}
	return "meta"
}

func diskWords(c DiskCall) string {
	what := c.Op.String()
	if c.Op == sim.OpSyncDir {
		what = "sync directory"
	}
	text := fmt.Sprintf("%s %s", what, strings.TrimPrefix(c.Path, "data/"))
	if c.Text != "ok" {
		text += " " + c.Text
	}
	if c.Span() > 0 {
		text += fmt.Sprintf(", %v", c.Span())
	}
	return text
}

// files draws the calls on each kind of file.
func (r *Recording) files() []*lane {
	var s laneSet
	for _, c := range r.Disk {
		s.add(c.Machine+" "+fileClass(c.Path),
			item{seconds(c.Start), seconds(c.End), diskKind(c.Op), diskWords(c) + "\nby " + c.Who, ""})
	}
	return s.sorted()
}

// fileClass returns the name of a file's lane. Each kind of file has one lane for each partition.
func fileClass(path string) string {
	path = strings.TrimPrefix(path, "data/")
	switch {
	case strings.HasSuffix(strings.TrimSuffix(path, ".tmp"), "checkpoint"): // the name it was opened by
		return "checkpoint"
	case strings.HasPrefix(path, "ingress/"):
		return "WAL"
	case strings.HasPrefix(path, "topics/"):
		p := strings.Split(path, "/")
		if len(p) < 4 {
			return "directories"
		}
		name := p[3]
		if name[0] >= '0' && name[0] <= '9' {
			name = name[strings.IndexByte(name, '.')+1:] // all segments share one lane
		}
		return fmt.Sprintf("%s/%d %s", p[1], number(strings.TrimPrefix(p[2], "p")), name)
	}
	return "other files"
}
