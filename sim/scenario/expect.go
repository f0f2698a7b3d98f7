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
	{"not-delivered", "MESSAGE...", "none of these came", func(want *Step, got *Result) bool {
		return !slices.ContainsFunc(got.Delivered, func(d Delivery) bool {
			return slices.ContainsFunc(want.Messages, d.is)
		})
	}},
	{"nothing", "", "the node answered, and no message came", func(_ *Step, got *Result) bool {
		return got.Status == OK && len(got.Delivered) == 0
	}},
	{"within", "DURATION", "the step, or its last delivery, took at most this long",
		func(want *Step, got *Result) bool { return got.Took <= want.Duration }},
	{"after", "DURATION", "it took at least this long",
		func(want *Step, got *Result) bool { return got.Took >= want.Duration }},
}

func delivered(want *Step, got *Result) bool {
	left := slices.Clone(got.Delivered)
	for _, name := range want.Messages {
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
			return fmt.Errorf("this must follow a consume or a drain, not %q", p.subject.Text)
		}
		e.holds = func(got *Result) bool { return c.holds(st, got) }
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

func (st *Step) receives() bool { return st.Word == "consume" || st.Word == "drain" }

// is reports whether an expect line means d by name, which may end in a delivery count.
func (d Delivery) is(name string) bool {
	count, found := strings.CutPrefix(name, d.Name)
	return found && (count == "" || count[0] == '#' && count[1:] == strconv.Itoa(d.Count))
}
