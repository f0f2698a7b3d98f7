package report

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"

	"narad/env"
	"narad/sim"
	"narad/sim/campaign"
	"narad/sim/shrink"
	"narad/sim/workload"
)

// Needed describes what a failure requires. It is found by rerunning the case without each call or
// fault in turn.
type Needed struct {
	Runs   int
	Calls  []Call             // the client calls, each omitted once
	Fault  string             // the decisive fault, in words
	Varied int                // number of other decisions varied, one at a time
	Others []shrink.Decision  // those of them that the failure depends on
	Spared map[string]Outcome // by kind of fault: the outcome without it
}

// Outcome is the result of a run with something omitted.
type Outcome string

// The outcomes.
const (
	Same  Outcome = "still fails"
	Gone  Outcome = "passes"
	Other Outcome = "fails differently"
	// TooLong is unknown: the run was cut off; see longerBy.
	TooLong Outcome = "runs much longer"
)

// Call is a client call and the outcome of the run without it.
type Call struct {
	workload.Call
	Without Outcome
}

// Limits on exploration. In a larger run nearly every call appears required, because any change
// shifts all later choices.
const (
	exploreCalls = 60
	exploreSteps = 20_000
	exploreOther = 40 // number of decisions to vary
	longerBy     = 3  // a modified run may take this many times the original's steps
)

// Explore reruns the failing case without each of its client calls and faults, and stores the
// results in r.Needed for Explain and HTML. It does nothing if the run passed, is not reproducible,
// or is too large for useful results.
func (r *Recording) Explore() error {
	if r.Result.Err == nil || r.Result.Operations > exploreCalls ||
		r.Result.Stats.Steps > exploreSteps {
		return nil
	}
	return r.explore(campaign.RunEdited, campaign.Neighbours)
}

func (r *Recording) explore(
	world func(workload.Options) workload.Result,
	neighbours func(campaign.Case, shrink.NeighbourOptions) ([]shrink.Decision, error),
) error {
	x := explorer{
		r:      r,
		limits: r.Result.Used,
		want:   campaign.Fingerprint(r.Result.Err),
		found:  &Needed{Spared: map[string]Outcome{}},
		world:  world,
	}
	if r.Case.Limits != nil {
		x.limits = *r.Case.Limits
	}
	if x.run(x.limits, nil) != Same {
		return nil
	}
	x.calls()
	x.faults()

	c := r.Case
	c.Limits = &x.limits
	c.Choices = r.Result.Choices
	list, err := neighbours(c, shrink.NeighbourOptions{Count: exploreOther, Workers: 1})
	if err != nil {
		return err
	}
	x.decisions(list)
	r.Needed = x.found
	return nil
}

// explorer reruns one failing case with parts of it omitted.
type explorer struct {
	r      *Recording
	limits workload.Limits
	want   string // the fingerprint of the failure
	found  *Needed
	world  func(workload.Options) workload.Result
}

// run reruns the case with other limits and returns the outcome.
func (x *explorer) run(l workload.Limits, watch *workload.Watch) Outcome {
	o := x.r.Case.Options()
	o.Choices = x.r.Result.Choices
	o.Limits = &l
	o.Watch = watch
	o.MaxSteps = longerBy*x.r.Result.Stats.Steps + 1000
	x.found.Runs++
	switch err := x.world(o).Err; {
	case campaign.Fingerprint(err) == x.want:
		return Same
	case err == nil:
		return Gone
	case errors.Is(err, sim.ErrSteps), errors.Is(err, shrink.ErrDiscarded):
		return TooLong
	}
	return Other
}

// calls omits one call at a time.
func (x *explorer) calls() {
	for _, c := range x.r.Calls {
		if c.Number < 0 {
			continue
		}
		l := x.limits
		l.Without = append(slices.Clone(l.Without), c.Number)
		slices.Sort(l.Without)
		x.found.Calls = append(x.found.Calls, Call{c, x.run(l, nil)})
	}
	slices.SortStableFunc(x.found.Calls, func(a, b Call) int { return int(a.Start - b.Start) })
}

// faults finds the decisive fault: the earliest crash, and the earliest failing file call, that
// completes a prefix of the faults sufficient for the same failure.
func (x *explorer) faults() {
	if x.r.Result.Faults() == 0 && x.r.Result.Used.Strikes == 0 {
		return
	}
	none := x.limits
	none.Strikes, none.FaultsBelow = 0, 1
	x.found.Spared["fault"] = x.run(none, nil)
	if x.found.Spared["fault"] == Same {
		return
	}

	var decisive []string
	if strike, found := x.decisiveStrike(); found {
		decisive = append(decisive, strike)
	}
	if call, found := x.decisiveFileFault(); found {
		decisive = append(decisive, call)
	}
	x.found.Fault = strings.Join(decisive, "; and ")
}

// decisiveStrike allows more and more crashes and pauses, and describes the first with which the
// failure occurs. found is false if it needs none.
func (x *explorer) decisiveStrike() (what string, found bool) {
	for strikes := range x.limits.Strikes + 1 {
		l := x.limits
		l.Strikes = strikes
		var last string
		if x.run(l, lastFault(&last)) == Same {
			return last, strikes > 0 && last != ""
		}
	}
	return "", false
}

// decisiveFileFault is like decisiveStrike, for failing file calls.
func (x *explorer) decisiveFileFault() (what string, found bool) {
	if x.limits.FaultsBelow < 2 {
		return "", false
	}
	for below := range x.limits.FaultsBelow {
		l := x.limits
		l.FaultsBelow = below + 1
		var last string
		if x.run(l, lastFault(&last)) == Same {
			return fmt.Sprintf("failing file call %d: %s", below, last), below > 0
		}
	}
	return "", false
}

// lastFault returns a watch that stores a description of the run's latest fault.
func lastFault(last *string) *workload.Watch {
	return &workload.Watch{
		Crashed: func(c workload.Crashed) {
			what := "process crash"
			if c.Kind == sim.PowerFailure {
				what = "power loss"
			}
			*last = fmt.Sprintf("the %s of %s at %s s", what, c.Node, clock(c.At))
		},
		Trace: sim.Trace{Line: func(l sim.Line) {
			switch l.Kind { // stalls do not count against a run's limits
			case sim.PauseLine, sim.DiskFaultLine, sim.StrikeLine:
				*last = fmt.Sprintf("%s at %s s", strings.TrimPrefix(l.Text, "fault: "), clock(l.At))
			}
		}},
	}
}

// decisions keeps the client, crash and fault decisions that the failure depends on.
func (x *explorer) decisions(list []shrink.Decision) {
	for _, d := range list {
		if !shrink.Telling(d.Drawn) {
			continue
		}
		x.found.Varied++
		x.found.Runs += d.Tried
		// The first choices determine the plan, and changing the plan changes the whole run.
		if d.Decisive() && d.Tried > 0 && d.At > 0 {
			x.found.Others = append(x.found.Others, d)
		}
	}
}

// decisive describes which fault the failure requires.
func (r *Recording) decisive() string {
	faults := r.faults()
	switch {
	case faults == 0 && r.asksDisk():
		return "No fault was injected, and none is required. The check asks the simulated disk " +
			"whether a power loss at this instant could lose data that the engine has just " +
			"reported as durable."
	case faults == 0:
		return "No fault was injected, and none is required: no crash, restart, network fault " +
			"or failing file call."
	case r.Needed == nil:
		return fmt.Sprintf("The run has %s. Only a short run, as from --shrink, is replayed without each fault.",
			english.Plural(faults, "fault", ""))
	case r.Needed.Spared["fault"] == "":
		return fmt.Sprintf("The run has %s from its script or its network settings.",
			english.Plural(faults, "fault", ""))
	case r.Needed.Spared["fault"] == Same:
		return fmt.Sprintf("%s, but the run still fails without the random ones.",
			english.Plural(faults, "fault", ""))
	case r.Needed.Fault != "":
		return "The decisive fault is " + r.Needed.Fault + ": the earlier faults alone do not " +
			"cause this failure. It may matter only for the timing of what follows."
	}
	return fmt.Sprintf("%s. The failure does not occur without faults.",
		english.Plural(faults, "fault", ""))
}

// faults counts the instants at which the trace shows a fault. Result.Faults knows nothing of the
// network, of clocks or of damaged files.
func (r *Recording) faults() int {
	instants := map[env.Instant]bool{}
	for _, e := range r.faultEntries(Focus{}) {
		if e.Kind == "fault" {
			instants[e.At] = true
		}
	}
	return len(instants)
}

// asksDisk reports whether the check asked the disk what a power loss could lose.
func (r *Recording) asksDisk() bool {
	cause := campaign.CauseOf(r.Result.Err)
	return len(cause.Subject.Files) > 0 && (cause.Check == "check/durable" || cause.Check == "check/names")
}

// neededCalls counts the calls that the failure requires.
func (n *Needed) neededCalls() (count int) {
	for _, c := range n.Calls {
		if c.Without != Same {
			count++
		}
	}
	return count
}

// decisionWords describes a decision.
func decisionWords(d shrink.Decision) string {
	text := fmt.Sprintf("%s: %s chose %d of %d; %s avoided this failure",
		d.Task, d.Site, d.Value, d.N, english.Plural(d.Tried, "other value", ""))
	if d.Then != "" {
		text += "; then: " + firstLine(d.Then)
	}
	return text
}
