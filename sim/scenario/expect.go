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
	{"not-delivered", "MESSAGE...", "the node answered, and none of these came", func(want *Step, got *Result) bool {
		return got.Status == OK && !slices.ContainsFunc(got.Delivered, func(d Delivery) bool {
			return slices.ContainsFunc(want.Messages, d.is)
		})
	}},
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

// expectation is an expect line.
type expectation struct {
	*Step
	claim     string // "" for a status
	sometimes bool
	holds     func(*Result) bool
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

	known := slices.Clone(statuses)
	for _, c := range claims {
		if known = append(known, c.name); c.name != args[0] {
			continue
		}
		if c.args != "DURATION" && !p.subject.receives() {
			return fmt.Errorf("this must follow a consume or a drain, even one that ends in &, not %q", p.subject.Text)
		}
		e.claim, e.holds = c.name, func(got *Result) bool { return c.holds(st, got) }
		return p.arguments(word{name: "expect " + c.name, args: c.args}, st, args[1:])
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
func (p *parser) checkExpected(subject *Step, e *expectation) error {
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
		if !p.isTracked(subject.Topic) {
			return fmt.Errorf("%s counts no deliveries; create it with --tracked", subject.Topic)
		}
	}
	return nil
}

// isTracked reports whether a topic is tracked, or another one makes it so.
func (p *parser) isTracked(topic string) bool {
	t := p.Topic(topic)
	return t.Spec.Tracked || t.Parent != "" && p.isTracked(t.Parent) ||
		slices.ContainsFunc(p.Topics, func(o *Step) bool { return o.Spec.DeadLetterTopic == topic })
}

func (st *Step) receives() bool { return st.Word == "consume" || st.Word == "drain" }

// is reports whether an expect line means d by name, which may end in a delivery count.
func (d Delivery) is(name string) bool {
	count, found := strings.CutPrefix(name, d.Name)
	return found && (count == "" || count[0] == '#' && count[1:] == strconv.Itoa(d.Count))
}
