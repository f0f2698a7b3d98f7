package scenario

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"narad/sim/internal/spell"
)

// claim is a kind of expect line.
type claim struct {
	name, args, about string
	holds             func(want *Step, got *Result) bool
}

var claims = []claim{
	{"delivered", "MESSAGE...", "these came, and perhaps others; name one twice for a duplicate", delivered},
	{"only", "MESSAGE...", "exactly these came, in any order", func(want *Step, got *Result) bool {
		return delivered(want, got) && len(got.Delivered) == len(want.Messages)
	}},
	{"order", "MESSAGE...", "exactly these came, in this order", func(want *Step, got *Result) bool {
		return slices.EqualFunc(got.Delivered, want.Messages, Delivery.is)
	}},
	{"not-delivered", "MESSAGE...", "the node answered, and none of these came", notDelivered},
	{"all-or-none", "MESSAGE...", "either delivered or not-delivered holds for these",
		func(want *Step, got *Result) bool { return delivered(want, got) || notDelivered(want, got) }},
	{"nothing", "", "the node answered, and no message came", func(_ *Step, got *Result) bool {
		return got.Status == OK && len(got.Delivered) == 0
	}},
	{"within", "DURATION", "the step, or its last delivery, took at most this long",
		func(want *Step, got *Result) bool { return got.sent() && got.Took <= want.Duration }},
	{"after", "DURATION", "it took at least this long",
		func(want *Step, got *Result) bool { return got.Took >= want.Duration }},
}

func (r *Result) sent() bool { return r.Status != Down && r.Status != NotHeld }

func delivered(want *Step, got *Result) bool {
	left := slices.Clone(got.Delivered)
	// a#2 goes before a, which could take its delivery.
	for _, name := range slices.Backward(slices.Sorted(slices.Values(want.Messages))) {
		i := slices.IndexFunc(left, func(d Delivery) bool { return d.is(name) })
		if i < 0 {
			return false
		}
		left = slices.Delete(left, i, i+1)
	}
	return true
}

func notDelivered(want *Step, got *Result) bool {
	return got.Status == OK && !slices.ContainsFunc(got.Delivered, func(d Delivery) bool {
		return slices.ContainsFunc(want.Messages, d.is)
	})
}

// expectation is an expect line.
type expectation struct {
	*Step
	claim     string // "" for a status
	sometimes bool
	subjects  []*Step // the steps that it is about, in the order of the file
	holds     func(*Result) bool
}

// isMet reports whether the expectation holds for the results of its subjects, taken together.
func (e *expectation) isMet(r *Run) bool {
	all := Result{Status: OK}
	for _, st := range e.subjects {
		got := r.Results[st]
		if got == nil {
			return false
		}
		if all.Status == OK {
			all.Status = got.Status
		}
		all.Took, all.Delivered = got.Took, append(all.Delivered, got.Delivered...)
	}
	return e.holds(&all)
}

// outcome describes the results of the expectation's subjects.
func (e *expectation) outcome(r *Run) string {
	if len(e.subjects) == 1 {
		return r.outcome(e.subjects[0])
	}
	var parts []string
	for _, st := range e.subjects {
		parts = append(parts, r.outcome(st)+" in "+st.Topic)
	}
	return strings.Join(parts, ", and ")
}

// lastReceives parses "[either] TOPIC or TOPIC", and returns the last consume or drain of each.
func (p *parser) lastReceives(args []string) (steps []*Step, _ error) {
	for topic := range strings.SplitSeq(strings.TrimPrefix(strings.Join(args, " "), "either "), " or ") {
		if err := p.topicInto(&topic)(topic); err != nil {
			return nil, err
		}
		var last *Step
		for _, st := range p.Steps {
			if st.receives() && st.Topic == topic {
				last = st
			}
		}
		if last == nil {
			return nil, fmt.Errorf("no earlier line consumes or drains %s", topic)
		}
		steps = append(steps, last)
	}
	slices.SortFunc(steps, func(a, b *Step) int { return a.Line - b.Line })
	return slices.Compact(steps), nil
}

func (p *parser) expect(st *Step, args []string) error {
	e := &expectation{Step: st, sometimes: len(args) > 0 && args[0] == "sometimes"}
	if e.sometimes {
		args = args[1:]
	}
	if p.subject == nil || len(args) == 0 {
		return errors.New(`expect follows a request, and reads like "expect delivered a" or "expect ok"`)
	}
	p.subject.expects = append(p.subject.expects, e)
	e.subjects = []*Step{p.subject}
	if i := slices.Index(args, "in"); i > 0 && p.produced["in"] == nil {
		subjects, err := p.lastReceives(args[i+1:])
		if err != nil {
			return err
		}
		e.subjects, args = subjects, args[:i]
	}

	known := slices.Clone(statuses)
	for _, c := range claims {
		if known = append(known, c.name); c.name != args[0] {
			continue
		}
		if c.args != "DURATION" && !e.subjects[0].receives() {
			return fmt.Errorf("this must follow a consume or a drain, even one that ends in &, not %q", p.subject.Text)
		}
		e.claim, e.holds = c.name, func(got *Result) bool { return c.holds(st, got) }
		return p.arguments(word{name: "expect " + c.name, args: c.args}, st, args[1:])
	}
	if len(args) > 1 && args[0] == "not" && slices.Contains(known, "not-"+args[1]) {
		return fmt.Errorf(`unknown expectation "not"; did you mean "not-%s"?`, args[1])
	}
	for _, status := range args {
		if err := spell.Check("expectation", status, known); err != nil {
			return err
		}
		known = append([]string{"or"}, statuses...)
	}
	e.holds = func(got *Result) bool { return slices.Contains(args, string(got.Status)) }
	return nil
}

// checkExpected refuses the messages of an expect line that its subject could never get, because
// not-delivered would always hold for them.
func (p *parser) checkExpected(e *expectation) error {
	for _, name := range e.Messages {
		name, count, counted := strings.Cut(name, "#")
		if err := p.checkNames(e.Step, []string{name}); err != nil {
			return err
		}
		if !counted {
			continue
		}
		if _, err := parseCount(count); err != nil {
			return err
		}
		if !slices.ContainsFunc(e.subjects, func(st *Step) bool { return p.isTracked(st.Topic) }) {
			return fmt.Errorf("%s counts no deliveries; create it with --tracked", e.subjects[0].Topic)
		}
	}
	return nil
}

// isTracked reports whether a topic is tracked, or another one makes it so.
func (p *parser) isTracked(topic string) bool {
	t := p.Topic(topic)
	return p.Edited(topic).Tracked || t.Parent != "" && p.isTracked(t.Parent) ||
		slices.ContainsFunc(p.Topics, func(o *Step) bool { return o.Spec.DeadLetterTopic == topic })
}

func (st *Step) receives() bool { return st.Word == "consume" || st.Word == "drain" }

// is reports whether an expect line means d by name, which may end in a delivery count.
func (d Delivery) is(name string) bool {
	count, found := strings.CutPrefix(name, d.Name)
	return found && (count == "" || count[0] == '#' && count[1:] == strconv.Itoa(d.Count))
}
