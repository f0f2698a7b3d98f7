package campaign

import (
	"context"
	"errors"
	"slices"
	"time"

	"narad/sim"
	"narad/sim/shrink"
	"narad/sim/workload"
)

// faultWeight is how many client operations one fault is worth when measuring how hard a run is to
// read.
const faultWeight = 5

// smallEnough is the weight of a run that a person can follow: thirty operations and three faults.
const smallEnough = 30 + 3*faultWeight

// stepsFactor bounds the steps of a candidate, relative to the first run.
const stepsFactor = 3

// Shrink searches for a smaller case that fails with the same fingerprint. It uses the budget,
// workers and progress function from o, and fills in the rest. On error it returns c unchanged.
func Shrink(ctx context.Context, c Case, o shrink.Options) (Case, shrink.Result, error) {
	return shrinkWith(ctx, c, o, workload.Run)
}

func shrinkWith(
	ctx context.Context, c Case, o shrink.Options, run func(workload.Options) workload.Result,
) (Case, shrink.Result, error) {
	first := c.Options()
	first.Record = true
	r := run(first)
	at := shrinker{c: c, steps: stepsFactor*r.Stats.Steps + 10_000, world: run}
	o.Run = at.run
	o.Label = at.label
	o.Least = minLimits
	if !r.Clustered { // hundreds of fresh clusters would take the whole budget
		o.Small = smallLimits
	}
	o.Enough = smallEnough
	all := at.outcome(r)
	in := shrink.Input{Choices: r.Choices, Bounds: all.Bounds, Without: all.Without, Dropped: all.Dropped}
	res, err := shrink.Shrink(ctx, in, o)
	if r.Err != nil && (errors.Is(err, shrink.ErrPasses) || errors.Is(err, context.Canceled)) {
		// The search could not begin, so the original is the smallest failing run.
		c.setResult(r)
		return c, shrink.Result{Input: in, Outcome: all}, nil
	}
	if err != nil {
		return c, res, err
	}
	c.Choices = res.Input.Choices
	c.Limits = at.options(res.Input).Limits
	c.setResult(run(c.Options()))
	return c, res, nil
}

type shrinker struct {
	c     Case
	steps int64
	world func(workload.Options) workload.Result
}

func (s *shrinker) options(in shrink.Input) workload.Options {
	o := s.c.Options()
	o.Choices = in.Choices
	o.Tail = in.Tail
	o.Limits = boundsToLimits(in.Bounds)
	o.Limits.Without, o.Limits.Dropped = in.Without, in.Dropped
	if o.Choices == nil {
		o.Choices = []uint32{}
	}
	o.Record, o.MaxSteps = true, s.steps
	return o
}

func (s *shrinker) run(in shrink.Input) shrink.Outcome {
	return s.outcome(guarded(s.world, s.options(in)))
}

// RunEdited is [workload.Run] for edited choices or limits, which may describe no valid run. If
// it hangs, or panics outside a task, the result has only an error that wraps
// [shrink.ErrDiscarded].
func RunEdited(o workload.Options) workload.Result { return guarded(workload.Run, o) }

func guarded(run func(workload.Options) workload.Result, o workload.Options) workload.Result {
	r, err := shrink.Guard(func(hang func(string)) workload.Result {
		o.Hang = hang
		return run(o)
	})
	if err != nil {
		return workload.Result{Err: err}
	}
	return r
}

func (s *shrinker) outcome(r workload.Result) shrink.Outcome {
	calls := make([]shrink.Call, len(r.Calls))
	for i, c := range r.Calls {
		calls[i] = shrink.Call{
			Number: c.Number,
			Groups: []string{c.Client, c.Name, c.Client + " " + c.Name},
		}
	}
	return shrink.Outcome{
		Without:     r.Used.Without,
		Calls:       calls,
		Dropped:     r.Used.Dropped,
		Parts:       r.Parts,
		Fingerprint: Fingerprint(r.Err),
		Choices:     r.Choices,
		Bounds:      limitsToBounds(r.Used),
		Plan:        r.PlanChoices,
		Weight:      int64(r.Operations + faultWeight*max(r.Faults(), r.Used.Strikes) + len(r.Parts)),
	}
}

// label returns the name of the function that makes each choice in a run.
func (s *shrinker) label(in shrink.Input) (labels []string) {
	o := s.options(in)
	o.Watch = &workload.Watch{Trace: sim.Trace{Choice: func(sim.Choice) {
		labels = append(labels, shrink.Site())
	}}}
	workload.Run(o)
	return labels
}

// minLimits are the lowest allowed limits, in the order of limitsToBounds.
var minLimits = []int64{0, 1, 0, 0, 1, 0, 0, 1, 1, 1, 1, 1}

// limitsToBounds lists the limits in the order in which lowering them helps most.
func limitsToBounds(l workload.Limits) []int64 {
	return []int64{
		int64(l.Policy), int64(l.ScriptsBelow), int64(l.Operations), int64(l.Strikes),
		int64(l.FaultsBelow), int64(l.Producers), int64(l.Consumers), int64(l.Topics),
		int64(l.Partitions), int64((l.Traffic + time.Millisecond - 1) / time.Millisecond),
		int64(l.Size), int64(l.Batch),
	}
}

func boundsToLimits(b []int64) *workload.Limits {
	return &workload.Limits{
		Policy:       int(b[0]),
		ScriptsBelow: int(b[1]),
		Operations:   int(b[2]),
		Strikes:      int(b[3]),
		FaultsBelow:  int(b[4]),
		Producers:    int(b[5]),
		Consumers:    int(b[6]),
		Topics:       int(b[7]),
		Partitions:   int(b[8]),
		Traffic:      time.Duration(b[9]) * time.Millisecond,
		Size:         int(b[10]),
		Batch:        int(b[11]),
	}
}

// smallLimits returns candidate limits far below the bounds b: several small operation counts, each
// with and without tight limits on everything else.
func smallLimits(b []int64) (list [][]int64) {
	used := boundsToLimits(b)
	for _, operations := range []int{8, 15, 24, 40, 70} {
		if 2*operations > used.Operations {
			break
		}
		for _, tight := range []bool{true, false} {
			l := *used
			l.Operations = operations
			l.Strikes = min(l.Strikes, 1+operations/15)
			if tight {
				l.Producers = min(l.Producers, 1)
				l.Consumers = min(l.Consumers, 2)
				l.Topics = 1
				l.Partitions = min(l.Partitions, 2)
				l.Traffic = min(l.Traffic, 8*time.Second)
				l.FaultsBelow = min(l.FaultsBelow, 4)
			}
			list = append(list, limitsToBounds(l))
		}
	}
	return list
}

// Neighbours varies single decisions of a failing case; see [shrink.Neighbours].
func Neighbours(c Case, o shrink.NeighbourOptions) ([]shrink.Decision, error) {
	r := workload.Run(c.Options())
	at := shrinker{c: c, steps: stepsFactor*r.Stats.Steps + 10_000, world: workload.Run}
	limits := r.Used
	if c.Limits != nil {
		limits = *c.Limits
	}
	o.Run = func(choices []uint32) string {
		return at.run(shrink.Input{
			Choices: choices,
			Bounds:  limitsToBounds(limits),
			Without: limits.Without,
			Dropped: limits.Dropped,
		}).Fingerprint
	}
	o.Fingerprint = Fingerprint(r.Err)
	var drawn []shrink.Drawn
	again := c.Options()
	open := map[int64][]int{} // decisions of a task before its next log line
	again.Watch = &workload.Watch{Trace: sim.Trace{
		Choice: func(v sim.Choice) {
			open[v.Task.ID()] = append(open[v.Task.ID()], len(drawn))
			drawn = append(drawn, shrink.Drawn{
				At:    v.At.Sub(0),
				Task:  v.Task.String(),
				Site:  shrink.Site(),
				N:     v.N,
				Value: v.Value,
			})
		},
		Line: func(l sim.Line) {
			for _, i := range open[l.Task.ID()] {
				drawn[i].Then = l.Text
			}
			delete(open, l.Task.ID())
		},
	}}
	workload.Run(again)
	o.Drawn = slices.Clip(drawn)
	return shrink.Neighbours(o)
}
