package history

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
)

// Violation is a broken promise that no waiver covers.
type Violation struct {
	Promise Promise
	Rule    string // an ID from docs/requirements.md
	// Check names the check that found it after its promise, as in "history/acks".
	Check string

	Topic, Message string
	// Partition and Offset are where the message is stored. Partition is -1 if the violation is not
	// about one stored copy.
	Partition int
	Offset    int64

	Text string        // one line that says what happened
	At   time.Duration // when it showed
	// Failed is the call that showed it: the delivery that came too early, the consume that got
	// nothing, or the produce of a message that is lost. It is one of Calls.
	Failed Call
	Calls  []Call  // about the message, and any other that is involved, by Start
	Faults []Fault // between the first of those calls and At, by Start
	// Hint says which kinds of fault would explain it, and when they would have had to happen.
	Hint string

	model porcupine.Model
	ops   []porcupine.Operation // nil unless porcupine has found it
}

// Error returns the rule and the text.
func (v *Violation) Error() string { return v.Rule + ": " + v.Text }

// report adds a violation of a claim. The text continues a sentence about the claim's message.
func (c *checker) report(claim *claim, rule string, at time.Duration, format string, args ...any) *Violation {
	m := claim.message
	v := &Violation{
		Promise: claim.promise, Rule: rule, Check: claim.promise.Check(),
		Topic: claim.topic.name, Message: m.name, Partition: claim.partition, Offset: claim.offset, At: at,
	}
	if len(c.verdict.Violations) == maxViolations {
		return v
	}
	c.verdict.Violations = append(c.verdict.Violations, v)
	v.Text = fmt.Sprintf("message %s of %s %s", m.name, v.Topic, fmt.Sprintf(format, args...))
	v.Hint = c.hint(claim, at)
	for i := range c.Calls {
		if call := &c.Calls[i]; call.Op == Purge && call.Topic == v.Topic && call.End >= m.sent && call.Start <= at {
			v.Calls = append(v.Calls, *call)
		}
	}
	v.addCalls(m)
	for _, call := range v.Calls {
		// Of the calls that ended at that instant, an ack can only have followed a delivery.
		if call.End == at && call.Op != Purge && v.Failed.Op != Deliver || v.Failed.Op == "" && call.Op == Produce {
			v.Failed = call
		}
	}
	for _, f := range c.Faults {
		elsewhere := (f.Kind == Move || f.Kind == Failover) && f.Partitions != nil &&
			!slices.ContainsFunc(f.Partitions, func(p Partition) bool { return p.Topic == v.Topic })
		if f.End >= m.sent && f.Start <= at && !elsewhere {
			v.Faults = append(v.Faults, f)
		}
	}
	slices.SortStableFunc(v.Faults, func(a, b Fault) int { return cmp.Compare(a.Start, b.Start) })
	return v
}

// involving adds the calls about another message to v.
func (v *Violation) involving(m *message) {
	if m.name != v.Message && v.Text != "" {
		v.addCalls(m)
	}
}

// shownBy makes call, which is about no message, the one that failed.
func (v *Violation) shownBy(call *Call) { v.Failed, v.Calls = *call, append(v.Calls, *call) }

func (v *Violation) addCalls(m *message) {
	for _, call := range slices.Concat(m.produces, m.actions) {
		v.Calls = append(v.Calls, *call)
	}
	for _, k := range m.copies {
		for _, l := range k.leases {
			v.Calls = append(v.Calls, *l.delivery)
			for _, call := range l.calls {
				v.Calls = append(v.Calls, *call)
				v.Calls[len(v.Calls)-1].Message = m.name
			}
		}
	}
	slices.SortStableFunc(v.Calls, func(a, b Call) int { return cmp.Compare(a.Start, b.Start) })
}

func (v *Violation) drawWith(model porcupine.Model, ops []porcupine.Operation) {
	v.model, v.ops = model, ops
}

// hint tries each kind of fault on a claim that was broken at the given time, and describes those
// whose waivers would cover it. It thus cannot disagree with [Waivers].
func (c *checker) hint(claim *claim, at time.Duration) string {
	if claim.promise == Progress {
		return "no fault was under way, and the recovery from the last one was over"
	}
	if claim.promise == OnSchedule {
		return "it is judged by the nodes' wall clocks, with all their steps"
	}
	explains := func(kind FaultKind, when time.Duration) bool {
		d := newDeriver(c.Header, []Fault{{Kind: kind, Start: when, End: when}})
		d.forFault(&d.faults[0])
		d.forReroutes()
		return newJudge(d.waivers, nil).rule(claim).void <= at
	}
	var kinds []string
	var lines []string
	from, lastUntil := min(claim.to, at), beginning
	flush := func() {
		if len(kinds) > 0 {
			lines = append(lines, fmt.Sprintf("%s between %v and %v",
				strings.Join(kinds, " or "), rounded(min(claim.from, at)), rounded(lastUntil)))
		}
	}
	for _, kind := range FaultKinds() {
		if kind == Disaster || !explains(kind, from) {
			continue
		}
		until := at
		for !explains(kind, until) {
			until = from + (until-from)/2 // halve the distance, and then close in from below
		}
		for step := (until - from) / 2; until < at && step > 0; step /= 2 {
			if until+step <= at && explains(kind, until+step) {
				until += step
			}
		}
		if rounded(until) != rounded(lastUntil) {
			flush()
			kinds = nil
		}
		kinds, lastUntil = append(kinds, string(kind)), until
	}
	if flush(); len(lines) == 0 {
		return "no fault that Narad promises to survive would explain it"
	}
	return "a fault of one of these kinds would explain it: " + strings.Join(lines, "; ")
}

func rounded(d time.Duration) time.Duration { return d.Round(time.Millisecond) }

// Story returns the calls and the faults around the violation, one on each line, in the order in
// which they began. It leaves out the earlier ones of many stalls.
func (v *Violation) Story() string {
	const maxStalls = 5
	type line struct {
		start, end time.Duration
		text       string
	}
	var lines []line
	for i := range v.Calls {
		call := &v.Calls[i]
		text := call.describe()
		if *call == v.Failed {
			text += "  <- here"
		}
		lines = append(lines, line{call.Start, call.latestEffect(), text})
	}
	stalls := 0
	for _, f := range slices.Backward(v.Faults) {
		if f.Kind == Stall {
			if stalls++; stalls > maxStalls {
				continue
			}
		}
		lines = append(lines, line{f.Start, f.End, f.describe(v.Topic)})
	}
	slices.SortStableFunc(lines, func(a, b line) int { return cmp.Compare(a.start, b.start) })

	var b strings.Builder
	for _, l := range lines {
		end := "…"
		if l.end < Never {
			end = fmt.Sprintf("%.6f", l.end.Seconds())
		}
		fmt.Fprintf(&b, "%12.6f to %12s  %s\n", l.start.Seconds(), end, l.text)
	}
	return b.String()
}

func (c *Call) describe() string {
	text := strings.TrimSpace(fmt.Sprintf("%s %s", c.Op, c.Message))
	switch {
	case c.Op == Produce:
		text += " to " + c.Topic
	case c.Op == Deliver:
		text += fmt.Sprintf(" from offset %d of %s/%d", c.Offset, c.Topic, c.Partition)
	case c.Handle == "":
		text += " in " + c.Topic
	}
	if c.Handle != "" { // its end tells the leases of a copy apart
		text += fmt.Sprintf(", lease …%s", c.Handle[max(len(c.Handle)-6, 0):])
	}
	if c.Count > 0 {
		text += fmt.Sprint(", delivery ", c.Count)
	}
	if d := c.Delay + c.Visibility; d > 0 {
		text += fmt.Sprint(", for ", d)
	}
	if c.Node != "" {
		text += ", at " + c.Node
	}
	if c.Op == Consume && c.Outcome == OK {
		text += ": nothing"
	} else if c.Op != Deliver {
		text += ": " + string(c.Outcome)
	}
	return text
}

// describe also lists the partitions of a topic that f is known to have hit.
func (f *Fault) describe(topic string) string {
	text := "FAULT " + string(f.Kind)
	if f.By != 0 {
		text += fmt.Sprint(" by ", f.By)
	}
	if f.Node != "" {
		text += " on " + f.Node
	}
	var hit []int
	for _, p := range f.Partitions {
		if p.Topic == topic {
			hit = append(hit, p.Index)
		}
	}
	if len(hit) > 0 {
		text += fmt.Sprintf(", partitions %v", hit)
	}
	for _, p := range f.Unreadable {
		text += fmt.Sprintf(", partition %d of %s is unreadable", p.Index, p.Topic)
	}
	return text
}

// Draw writes an HTML page with porcupine's picture of the calls. For a violation that porcupine
// has not found, it shows the calls without an order.
func (v *Violation) Draw(w io.Writer) error {
	model, ops := v.model, slices.Clone(v.ops)
	if ops == nil {
		model = porcupine.Model{
			Init:              func() any { return nil },
			Step:              func(_, _, _ any) (bool, any) { return true, nil },
			DescribeOperation: func(input, _ any) string { return input.(*Call).describe() },
		}
		for i := range v.Calls {
			call := &v.Calls[i]
			ops = append(ops, porcupine.Operation{Input: call, Call: int64(call.Start), Return: int64(call.End)})
		}
	}
	if len(ops) == 0 {
		return errors.New("history: the violation has no calls to draw")
	}
	// Calls that overlap need rows of their own.
	var busyUntil []int64
	slices.SortStableFunc(ops, func(a, b porcupine.Operation) int { return cmp.Compare(a.Call, b.Call) })
	for i := range ops {
		row := slices.IndexFunc(busyUntil, func(until int64) bool { return until < ops[i].Call })
		if row < 0 {
			row, busyUntil = len(busyUntil), append(busyUntil, 0)
		}
		ops[i].ClientId, busyUntil[row] = row, ops[i].Return
	}
	_, info := porcupine.CheckOperationsVerbose(model, ops, searchTime)
	var notes []porcupine.Annotation
	for _, f := range v.Faults {
		notes = append(notes, porcupine.Annotation{
			Tag: "faults", Start: int64(f.Start), End: int64(min(f.End, v.At)), Description: f.describe(v.Topic),
		})
	}
	info.AddAnnotations(notes)
	return porcupine.Visualize(model, info, w)
}
