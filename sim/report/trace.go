package report

import (
	"cmp"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"narad/cluster/group"
	"narad/engine/dispatch"
	"narad/env"
	"narad/sim"
	"narad/sim/workload"
)

// Entry is one line of a trace.
type Entry struct {
	At   env.Instant
	Who  string
	Text string
	Kind string // client, response, engine, disk, process, fault, failure

	order      int
	core       bool // the entry is about the offsets, records or messages of the failure
	rank       rank
	lasts      bool  // it may still matter to a message that is produced later
	beginsStep bool  // of a scenario, or a scripted situation
	task       int64 // the task that reported it; for a call, the task that served it
}

// Trace returns the events about the failure's subject, from when it was produced until the
// failure, along with faults and restarts. Without a subject it returns all events except file
// calls.
func (r *Recording) Trace() []Entry {
	f := r.Focus()
	list := fold(trimStart(r.entries(f)))
	if f.Invariant != "" {
		text := f.Invariant + ": " + firstLine(f.Detail)
		list = append(list, Entry{At: r.End, Who: "check", Kind: "failure", Text: text})
	}
	return list
}

// entries returns everything that may have to do with the failure, in order.
func (r *Recording) entries(f Focus) (list []Entry) {
	list = r.taskEntries(f)
	calls := f.fileCalls(r.Disk)
	if r.Transcript != "" && f.Invariant == "" {
		calls = r.scenarioCalls()
	}
	for _, c := range calls {
		list = append(list, Entry{
			At:    c.End,
			Who:   c.Who,
			Kind:  "disk",
			Text:  diskWords(c),
			order: c.Order,
			core:  len(f.Files) > 0,
			rank:  nearby.when(len(f.Files) > 0 || f.ofCommitter()),
			task:  c.Task.ID(),
		})
	}
	list = slices.Concat(list, r.faultEntries(f), r.responseEntries(f),
		r.follow(f.subject.messages).entries)
	slices.SortStableFunc(list, func(a, b Entry) int {
		return cmp.Or(cmp.Compare(a.At, b.At), cmp.Compare(a.order, b.order))
	})
	return list
}

// scenarioCalls returns the file calls that decide a scenario's outcome: the writes, syncs and
// renames from its first step on.
func (r *Recording) scenarioCalls() []DiskCall {
	first := slices.IndexFunc(r.Lines, func(l Line) bool { return l.Kind == sim.StepLine })
	return slices.DeleteFunc(slices.Clone(r.Disk), func(c DiskCall) bool {
		decides := c.Op == sim.OpWrite || c.Op == sim.OpSync || c.Op == sim.OpRename
		return !decides || first < 0 || c.Order < r.Lines[first].Order
	})
}

// taskEntries returns the events, and the calls that caused them.
func (r *Recording) taskEntries(f Focus) (list []Entry) {
	tasks := map[int64]bool{} // tasks with an event in the trace
	cores := map[int64]bool{} // the tasks among these with an event about the failure itself
	sends := map[int64]bool{} // tasks that are dispatching one of the subject's records
	for _, e := range r.Events {
		id, rank := e.Task.ID(), f.subject.rankOf(e)
		switch e.Event.Event.(type) {
		case dispatch.CallBegan:
			rank = rank.when(f.cluster) // a single node sends only to itself
			sends[id] = rank == own
		case dispatch.CallEnded:
			rank = own.when(sends[id])
		}
		if rank != unrelated || f.concerns(e) {
			core := rank == own || f.core(e.Event.Event)
			routine := minor(e.Event.Event) && !(core && f.ofCommitter())
			change, _ := e.inner().(group.Event)
			list = append(list, Entry{
				At:    e.At,
				Who:   r.names[id],
				Kind:  "engine",
				Text:  e.words(),
				order: e.Order,
				core:  core,
				rank:  max(rank, nearby.when(!routine)),
				lasts: change.Kind == group.Leading,
				task:  id,
			})
			tasks[id] = tasks[id] || core || f.whole() || f.wide
			cores[id] = cores[id] || core
		}
	}
	var calls []Entry
	began, failed := r.began(), r.failedCall()
	for i, c := range r.Calls {
		produced := f.produced(c) && c.Start >= r.numberedAt
		last := i == failed
		if (tasks[c.Task] && c.Task != 0) || produced || last || (f.everything() && ofTopic(c)) {
			calls = append(calls, Entry{
				At:    c.Start,
				Who:   c.Client,
				Kind:  "client",
				Text:  callWords(c),
				order: began[c.Task],
				core:  cores[c.Task] || last || !f.ofCommitter(),
				rank:  max(own.when(produced || last), nearby.when(c.Pending || len(f.subject.messages) == 0)),
				task:  c.Task,
			})
		}
	}
	return append(calls, list...) // a call precedes the observation whose order it shares
}

// failedCall returns the index of the call that the failed check has judged, or -1. That call need
// not have caused any event. The check ran in the task that serves it, or else in its client, which
// judges a response as soon as it arrives.
func (r *Recording) failedCall() int {
	for i, c := range slices.Backward(r.Calls) {
		judgedByClient := c.Client == r.failedIn && r.End.Sub(c.End) < justBefore
		if r.failed && (judgedByClient || c.Task != 0 && r.names[c.Task] == r.failedIn) {
			return i
		}
	}
	return -1
}

// responseEntries returns what clients were told about the subject.
func (r *Recording) responseEntries(f Focus) (list []Entry) {
	for _, v := range r.Responses {
		if !f.subject.isTold(v) {
			continue
		}
		e := Entry{At: v.At, Who: v.Who, Kind: "response", Text: v.Text, order: v.Order, task: v.task}
		e.core, e.rank = true, own
		if copies := r.follow(f.subject.messages).at202[v.Order]; copies != "" {
			e.Text += "; copies now: " + copies
		}
		list = append(list, e)
	}
	return list
}

// began returns the position of each task's first observation. The trace shows a call just before
// the task that serves it.
func (r *Recording) began() map[int64]int {
	first := map[int64]int{}
	see := func(task int64, order int) {
		if at, ok := first[task]; !ok || order < at {
			first[task] = order
		}
	}
	for _, e := range r.Events {
		see(e.Task.ID(), e.Order)
	}
	for _, c := range r.Disk {
		see(c.Task.ID(), c.Order)
	}
	for _, v := range r.Responses {
		see(v.task, v.Order)
	}
	return first
}

// faultEntries returns crashes, starts, pauses, network faults and failing calls.
func (r *Recording) faultEntries(f Focus) (list []Entry) {
	for _, c := range r.Crashes {
		e := Entry{At: c.At, Who: c.Node, Kind: "fault", Text: f.crashWords(c), order: c.Order}
		e.rank, e.lasts = turning.when(f.touches(c.Node)), true
		list = append(list, e)
	}
	failed := r.failedCall()
	for _, l := range r.Lines {
		e := lineEntry(l)
		switch l.Kind {
		case sim.StarvationLine:
			// A run can have thousands, which the timeline shows.
			if failed < 0 || !delays(l, r.Calls[failed]) {
				continue
			}
			e.rank, e.lasts = turning, true
		case sim.DiskFaultLine, sim.StallLine:
			e.rank = turning.when(f.touches(nodeOf(l.Who)) && f.touchesFile(l.Text))
		case sim.MetadataLine:
			e.rank = nearby.when(strings.Contains(l.Text, f.Key.Topic))
		case sim.SessionBreakLine:
			e.rank = nearby.when(f.touches(l.Text))
		default:
			e.rank, e.lasts = turning.when(f.touches(l.Text) && l.At > 0), true
		}
		list = append(list, e)
	}
	return list
}

// delays reports whether a starvation may account for much of the time that a call has taken.
func delays(starvation Line, c workload.Call) bool {
	overlap := min(starvation.At.Add(starvation.For), c.End).Sub(max(starvation.At, c.Start))
	return overlap > 0 && overlap >= c.End.Sub(c.Start)/4
}

// touches reports whether text names one of the subject's nodes, or no node at all. Any node may
// vote in a replica group.
func (f *Focus) touches(text string) bool {
	s, named := &f.subject, aboutNode.FindAllString(text, -1)
	if len(named) == 0 || len(s.places) == 0 || len(s.groups) > 0 {
		return true
	}
	return slices.ContainsFunc(named, func(n string) bool { return slices.Contains(s.nodes, n) })
}

var (
	aboutNode  = regexp.MustCompile(`\b(n\d+|spare)\b`)
	linkChange = regexp.MustCompile(`^(network: (?:cut|reopened) )(.*)`)
)

// touchesFile reports whether text names a file other than those of unrelated partitions.
func (f *Focus) touchesFile(text string) bool {
	named, keys := partitionOf(text), f.subject.keys
	return named.Topic == "" || len(keys) == 0 || slices.Contains(keys, named)
}

// crashWords describes a crash, without its effects on unrelated partitions.
func (f *Focus) crashWords(c Crashed) string {
	if c.Kind == sim.ProcessCrash {
		return crashWords(c)
	}
	files := slices.DeleteFunc(slices.Clone(c.Files), func(s string) bool { return !f.touchesFile(s) })
	return strings.Join(append([]string{"POWER LOSS"}, files[:min(len(files), maxFiles)]...), "; ")
}

// lineEntry converts a line of the simulator's log.
func lineEntry(l Line) Entry {
	e := Entry{At: l.At, Who: l.Who, Kind: "process", Text: l.Text, order: l.Order}
	e.beginsStep = l.Kind == sim.StepLine
	if e.Who == "-" {
		e.Who = "scheduler"
	}
	switch {
	case isFault(l.Kind):
		e.Kind = "fault"
	case l.Kind == sim.BootLine:
		e.Who, e.Text = nodeOfProcess(l.Process), "process "+l.Process+" starts"
	case l.Kind == sim.ExitLine:
		e.Who, e.Text = nodeOfProcess(l.Process), "process "+l.Process+" exits"
	case l.Kind == sim.MetadataLine:
		e.Kind, e.Text = "engine", fmt.Sprintf("%.200s", l.Text)
	}
	return e
}

func nodeOfProcess(name string) string {
	node, _, _ := strings.Cut(name, ".")
	return node
}

func callWords(c workload.Call) string {
	text := c.Name
	if n := len(c.Messages); n > 3 {
		text += fmt.Sprintf(" of messages %d to %d", c.Messages[0], c.Messages[n-1])
	} else if n > 0 {
		text += fmt.Sprintf(" of message %s", strings.Trim(fmt.Sprint(c.Messages), "[]"))
	}
	took := c.End.Sub(c.Start).Round(time.Microsecond)
	if c.Pending && took == 0 {
		return fmt.Sprintf("%s to %s: in progress when the run ended", text, c.Node)
	}
	if c.Pending {
		return fmt.Sprintf("%s to %s: in progress for %v when the run ended", text, c.Node, took)
	}
	switch c.Outcome {
	case sim.Died:
		return fmt.Sprintf("%s to %s: no response, the process died after %v", text, c.Node, took)
	case sim.TimedOut:
		return fmt.Sprintf("%s to %s: timed out after %v", text, c.Node, took)
	}
	if took == 0 {
		return fmt.Sprintf("%s to %s, returned immediately", text, c.Node)
	}
	return fmt.Sprintf("%s to %s, returned after %v", text, c.Node, took)
}

// maxFiles limits the changed files listed for a power loss.
const maxFiles = 5

func crashWords(c Crashed) string {
	if c.Kind == sim.ProcessCrash {
		return "PROCESS CRASH: written data stays in the page cache"
	}
	l := c.Lost
	text := fmt.Sprintf("POWER LOSS: unsynced sectors: %d lost, %d kept; torn writes: %d; "+
		"lost directory operations: %d; lost file sizes: %d",
		l.SectorsLost, l.SectorsKept, l.TornWrites, l.NamesLost, l.SizesLost)
	if n := len(c.Files); n > 0 {
		text += "; " + strings.Join(c.Files[:min(n, maxFiles)], "; ")
		if n > maxFiles {
			text += "; and " + english.Plural(n-maxFiles, "more file", "")
		}
	}
	return text
}

func firstLine(s string) string {
	s, _, _ = strings.Cut(s, "\n")
	return s
}

// minDelay is the shortest scheduler delay that the timeline shows. Shorter ones occur in every
// run.
const minDelay = 10 * time.Millisecond

// brief reports whether a line is about a scheduler delay shorter than minDelay.
func brief(text string) bool {
	if !strings.HasPrefix(text, "starve ") {
		return false
	}
	d, err := time.ParseDuration(text[strings.LastIndexByte(text, ' ')+1:])
	return err == nil && d < minDelay
}

// contextEntries is the number of entries kept before the first one about the failure.
const contextEntries = 4

// trimStart drops all but the last few entries before the first one about the failure.
func trimStart(list []Entry) []Entry {
	first := slices.IndexFunc(list, func(e Entry) bool { return e.core })
	return list[max(0, first-contextEntries):]
}

// minFold is the number of consecutive similar entries at which they are folded.
const minFold = 5

// fold replaces a long run of similar entries by the first, the last and a count.
func fold(list []Entry) (folded []Entry) {
	for i := 0; i < len(list); {
		n := 1
		for i+n < len(list) && similar(list[i], list[i+n]) {
			n++
		}
		if n < minFold {
			folded = append(folded, list[i:i+n]...)
		} else {
			last := list[i+n-1]
			text := last.Text
			last.Text = fmt.Sprintf("… %d more like this, ending with: %s", n-1, text)
			folded = append(folded, list[i], last)
		}
		i += n
	}
	return folded
}

// similar reports whether two entries differ only in their numbers.
func similar(a, b Entry) bool {
	return a.Kind == b.Kind && strings.Map(noDigits, a.Text) == strings.Map(noDigits, b.Text)
}

func noDigits(c rune) rune {
	if c >= '0' && c <= '9' {
		return -1
	}
	return c
}

// Explain writes the violated rule and the story as text.
func (r *Recording) Explain(w io.Writer) {
	f := r.Focus()
	if r.Result.Err == nil {
		fmt.Fprintf(w, "no violation found\n")
		return
	}
	fmt.Fprintf(w, "%s: %s\n", f.Invariant, f.Detail)
	if f.Demand != "" {
		fmt.Fprintf(w, "rule: %s\n", f.Demand)
	}
	story := r.Story()
	fmt.Fprintf(w, "about: %s\n\n%s\n", f, story.Title)
	for _, e := range story.Entries {
		fmt.Fprintf(w, "%11s %s %-6s %s\n", clock(e.At), marks[e.Kind], e.Who, e.Text)
	}
	fmt.Fprintln(w)
	notes := []string{r.missing(f), r.topicWords(f), r.decisive(), r.neededWords(), story.Folded}
	for _, text := range slices.Concat(story.Copies, notes) {
		if text != "" {
			fmt.Fprintln(w, text)
		}
	}
}

// marks holds the symbol for each kind of entry in a text trace.
var marks = map[string]string{
	"client":   "→",
	"response": "←",
	"engine":   " ",
	"disk":     "·",
	"fault":    "✗",
	"process":  "○",
	"failure":  "!",
}

// String describes the subject of the failure.
func (f Focus) String() string {
	var parts []string
	if f.Node != "" {
		parts = append(parts, "node "+f.Node)
	}
	if f.Key.Topic != "" {
		parts = append(parts, "partition "+part(f.Key))
	}
	for _, l := range []struct {
		name string
		n    int
		list any
	}{
		{"offset", len(f.Offsets), f.Offsets}, {"record", len(f.Records), f.Records},
		{"message", len(f.Messages), f.Messages},
	} {
		if l.n > 0 {
			parts = append(parts, fmt.Sprintf("%s %s", l.name, strings.Trim(fmt.Sprint(l.list), "[]")))
		}
	}
	if len(parts) == 0 {
		return "no specific subject"
	}
	return strings.Join(parts, ", ")
}
