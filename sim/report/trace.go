package report

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"narad/env"
	"narad/sim"
	"narad/sim/workload"
)

// Entry is one line of a trace.
type Entry struct {
	At   env.Instant
	Who  string
	Text string
	Kind string // client, engine, disk, fault, failure

	order int
	core  bool  // the entry is about the offsets, records or messages of the failure
	minor bool  // the entry is routine: part of every start or pump pass
	task  int64 // the task that reported it; for a call, the task that served it
}

// Trace returns the events about the failure's subject, from when it was produced until the
// failure, along with the node's crashes and restarts. Without a subject it returns all events
// except file calls.
func (r *Recording) Trace() []Entry {
	f := r.Focus()
	var list []Entry
	tasks := map[int64]bool{} // tasks with an event in the trace
	cores := map[int64]bool{} // the tasks among these with an event about the failure itself
	for _, e := range r.Events {
		if f.concerns(e) {
			id, core := e.Task.ID(), f.core(e.Event.Event)
			list = append(list, Entry{
				At:    e.At,
				Who:   r.names[id],
				Kind:  "engine",
				Text:  e.words(),
				order: e.Order,
				core:  core,
				minor: minor(e.Event.Event) && !(core && f.ofCommitter()),
				task:  id,
			})
			tasks[id] = tasks[id] || core || f.whole() || f.wide
			cores[id] = cores[id] || core
		}
	}
	began := r.began()
	for _, c := range r.Calls {
		if (tasks[c.Task] && c.Task != 0) || f.produced(c) || (f.everything() && ofTopic(c)) {
			list = append(list, Entry{
				At:    c.Start,
				Who:   c.Client,
				Kind:  "client",
				Text:  callWords(c),
				order: began[c.Task] - 1,
				core:  cores[c.Task] || !f.ofCommitter(),
				task:  c.Task,
			})
		}
	}
	for _, c := range f.fileCalls(r.Disk) {
		list = append(list, Entry{
			At:    c.End,
			Who:   c.Who,
			Kind:  "disk",
			Text:  diskWords(c),
			order: c.Order,
			core:  len(f.Files) > 0,
			task:  c.Task.ID(),
		})
	}
	list = append(list, r.faultEntries(f)...)
	slices.SortStableFunc(list, func(a, b Entry) int {
		return cmp.Or(cmp.Compare(a.At, b.At), cmp.Compare(a.order, b.order))
	})
	list = fold(trimStart(list))
	if f.Invariant != "" {
		list = append(list, Entry{
			At:   r.End,
			Who:  "check",
			Kind: "failure",
			Text: f.Invariant + ": " + firstLine(f.Detail),
		})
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
	return first
}

// faultEntries returns the events of the node itself: crashes, starts, pauses, failing calls.
func (r *Recording) faultEntries(f Focus) (list []Entry) {
	for _, c := range r.Crashes {
		if f.Node == "" || c.Node == f.Node || f.cluster {
			list = append(list, Entry{
				At:    c.At,
				Who:   c.Node,
				Kind:  "fault",
				Text:  crashWords(c),
				order: c.Order,
			})
		}
	}
	for _, l := range r.Lines {
		otherNode := f.Node != "" && !f.cluster && !strings.Contains(l.Text, f.Node)
		isFault := strings.HasPrefix(l.Text, "fault: ")
		if brief(l.Text) || (otherNode && !isFault) {
			continue
		}
		list = append(list, lineEntry(l))
	}
	return list
}

// lineEntry converts a line of the simulator's log.
func lineEntry(l Line) Entry {
	e := Entry{At: l.At, Who: l.Who, Kind: "fault", Text: l.Text, order: l.Order}
	process, what, _ := strings.Cut(l.Text, ": ")
	switch {
	case what == "boot":
		e.Kind = "process"
		e.Text = "process " + process + " starts"
	case what == "exited":
		e.Kind = "process"
		e.Text = "process " + process + " exits"
	case strings.HasPrefix(l.Text, "starve "):
		e.Kind = "process"
		e.Text = "the scheduler delays " + strings.TrimPrefix(l.Text, "starve ")
	case strings.HasPrefix(l.Text, "metastore: "):
		e.Kind = "engine"
	}
	e.minor = e.Kind == "process"

	if process, ok := strings.CutPrefix(e.Text, "process "); ok {
		e.Who, _, _ = strings.Cut(process, ".") // its node
	} else if e.Who == "-" {
		e.Who = "scheduler"
	}
	return e
}

func callWords(c workload.Call) string {
	text := c.Name
	if len(c.Messages) > 0 {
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

// minDelay is the shortest scheduler delay that appears in a trace. Shorter ones occur in every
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

// Explain writes the analysis and the trace as text.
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
	fmt.Fprintf(w, "about: %s\nfaults: %s\n", f, r.decisive())
	for _, text := range []string{r.missing(f), r.neededWords()} {
		if text != "" {
			fmt.Fprintf(w, "%s\n", text)
		}
	}
	fmt.Fprintln(w)
	for _, e := range r.Trace() {
		fmt.Fprintf(w, "%14.9f %s %-26s %s\n", float64(e.At)/1e9, marks[e.Kind], e.Who, e.Text)
	}
}

// marks holds the symbol for each kind of entry in a text trace.
var marks = map[string]string{
	"client":  "→",
	"engine":  " ",
	"disk":    "·",
	"fault":   "✗",
	"process": "○",
	"failure": "!",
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
		{"offset", len(f.Offsets), f.Offsets}, {"record", len(f.Seqs), f.Seqs},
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
