package scenario

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"narad/env"
	"narad/sim/cost"
	"narad/sim/history"
)

// Status is how a request has ended, as its client sees it.
type Status string

// The statuses, with their counterparts in the HTTP API.
const (
	OK          Status = "ok"
	Gone        Status = "gone"        // 410
	Refused     Status = "refused"     // another 4xx
	Failed      Status = "failed"      // 500, or a node that does not start
	Unknown     Status = "unknown"     // 502, or no response
	Unavailable Status = "unavailable" // 503
	Down        Status = "down"        // not sent, because the node is not running
	NotHeld     Status = "not-held"    // not sent, because no consume has got the message
)

var statuses = []string{"ok", "gone", "refused", "failed", "unknown", "unavailable", "down", "not-held"}

// Delivery is a message that a step has received.
type Delivery struct {
	Name  string
	Count int // its delivery count; 0 in a plain topic
}

// Result is what one step did in one run.
type Result struct {
	At, Took  time.Duration
	Status    Status // of its first call that did not succeed; "" if it is no request
	Detail    string // which is no part of the outcome, such as a node or an error's text
	Delivered []Delivery
	Missed    string // why a fault never fired, or ""

	Calls    []*Call
	Refusals []string // of the nodes that a restart could not start
	Victims  []string // the nodes that a fault has struck
	StruckAt env.Instant
	Damaged  []NodePath
}

// NodePath names a file or a directory on a node's disk.
type NodePath struct{ Node, Path string }

// Run is one run of a scenario. The player fills in the fields after Measures.
type Run struct {
	*Scenario
	Seed uint64
	Nth  int // the operation at which Sweep strikes, from 1
	// Measures asks for the Costs. That does not change the run.
	Measures bool

	Results   map[*Step]*Result // of the steps that have begun
	Names     []string          // of the messages, by the numbers that the checkers use
	Struck    string            // the operation that Nth turned out to be, or "" if there were fewer
	Unchecked string            // why the final checks were skipped, or ""
	Promises  history.Tally     // what was judged and waived
	Costs     cost.Sample       // nil unless the last step has ended
	Err       error             // a violation, or an [*Error]
}

// outcome describes the result of a step, without anything that is peculiar to the seed.
func (r *Run) outcome(st *Step) string {
	got := r.Results[st]
	switch {
	case got == nil:
		return ""
	case !st.receives() || got.Status != OK && len(got.Delivered) == 0:
		return string(got.Status)
	case len(got.Delivered) == 0:
		return "nothing"
	}
	list := slices.Clone(got.Delivered)
	// Partitions promise no order between them, so it is shown only to those who ask.
	asked := slices.ContainsFunc(st.expects, func(e *expectation) bool { return e.claim == "order" })
	if r.Partitions(st.Topic) > 1 && !asked {
		slices.SortStableFunc(list, func(a, b Delivery) int {
			if r.Topic(st.Topic).Spec.Ordered {
				return cmp.Compare(r.keyOf(a.Name), r.keyOf(b.Name))
			}
			return cmp.Or(cmp.Compare(len(a.Name), len(b.Name)), cmp.Compare(a.Name, b.Name))
		})
	}
	if got.Status != OK {
		return fmt.Sprintf("%s, then %s", abbreviate(list), got.Status)
	}
	return abbreviate(list)
}

// keyOf returns the key of a message. It does not know those of a load's jobs.
func (s *Scenario) keyOf(name string) string {
	if st := s.produced[name]; st != nil {
		return st.Key
	}
	return ""
}

// abbreviate lists deliveries, with ranges for those whose names count up.
func abbreviate(list []Delivery) string {
	const maxNames = 30
	var names []string
	total := len(list)
	for len(list) > 0 {
		n := 1
		for n < len(list) && stride(list[n-1], list[n]) == max(stride(list[0], list[1]), 1) {
			n++
		}
		name := list[0].Name
		if n < 4 {
			n = 1
		} else if name += ".." + list[n-1].Name; stride(list[0], list[1]) > 1 {
			name += fmt.Sprint("/", stride(list[0], list[1]))
		}
		if list[0].Count > 1 {
			name += fmt.Sprint("#", list[0].Count)
		}
		names, list = append(names, name), list[n:]
	}
	if len(names) > maxNames {
		names = append(slices.Replace(names, 3, len(names)-3, "…"), fmt.Sprintf("(%d in all)", total))
	}
	return strings.Join(names, " ")
}

// stride returns the difference between the numbers that end two names, or 0 if the deliveries
// differ in any other way.
func stride(a, b Delivery) int {
	stem := strings.TrimRight(a.Name, "0123456789")
	rest, sameStem := strings.CutPrefix(b.Name, stem)
	from, errA := strconv.Atoi(a.Name[len(stem):])
	to, errB := strconv.Atoi(rest)
	if !sameStem || errA != nil || errB != nil || a.Count != b.Count {
		return 0
	}
	return to - from
}

// Failure is a reason why a scenario fails.
type Failure struct {
	Kind   string // a few words, which are the same for every run that fails in this way
	Detail string
}

// Failures returns the violation that ended the run, or else its unmet expectations and the faults
// that never fired.
func (r *Run) Failures() (list []Failure) {
	if r.Err != nil {
		return []Failure{{"a checker failed", r.Err.Error() + r.legend(r.Err.Error())}}
	}
	for _, st := range r.Steps {
		got := r.Results[st]
		if got == nil {
			continue
		}
		if got.Missed != "" {
			list = append(list, Failure{fmt.Sprintf("line %d never fired", st.Line), st.Text + ": " + got.Missed})
		}
		for _, e := range st.expects {
			if e.sometimes || e.isMet(r) {
				continue
			}
			gave := e.outcome(r)
			if e.Duration > 0 {
				gave += fmt.Sprint(" after ", got.Took.Round(time.Millisecond))
			}
			list = append(list, Failure{
				fmt.Sprintf("line %d does not hold", e.Line), fmt.Sprintf("%s, but got: %s", e.Text, gave),
			})
		}
	}
	return list
}

// legend names the messages that a checker's text refers to by number.
func (r *Run) legend(text string) (legend string) {
	for id, name := range r.Names {
		if strings.Contains(text, fmt.Sprintf("message %d ", id)) {
			legend += fmt.Sprintf(" (message %d is %s)", id, name)
		}
	}
	return legend
}

// Transcript lists the steps of the run with their times and results.
func (r *Run) Transcript() string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "line\t seconds\tstep\tresult")
	for _, st := range r.Steps {
		got := r.Results[st]
		if got == nil {
			break
		}
		text := r.outcome(st)
		if text != "" {
			text += fmt.Sprint(" after ", got.Took.Round(100*time.Microsecond), " ")
		}
		fmt.Fprintf(w, "%4d\t%8.3f\t%s\t%s\n", st.Line, got.At.Seconds(), st.Text, text+got.Detail)
	}
	w.Flush()
	if r.Unchecked != "" {
		fmt.Fprintf(&b, "Not checked for lost messages: %s\n", r.Unchecked)
	}
	for _, line := range r.Promises.Waived() {
		fmt.Fprintf(&b, "Waived: %s\n", line)
	}
	if len(r.Names) > 0 {
		fmt.Fprintf(&b, "Events number the messages from 0, in this order: %s\n", Abbreviate(r.Names))
	}
	return b.String()
}
