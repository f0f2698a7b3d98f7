package shrink

import (
	"errors"
	"slices"
	"strings"
	"time"
)

// Drawn records one choice of a failing run.
type Drawn struct {
	At    time.Duration // true time
	Task  string
	Site  string // the function that made it; see Site
	N     uint64 // Value is in [0,N)
	Value uint32
	Then  string // the next line that the task logged
}

// Decision is a choice that was varied, and the results.
type Decision struct {
	Drawn
	Index int // position in NeighbourOptions.Drawn
	Tried int // alternative values tried
	Gone  int // alternatives with which the failure disappeared
	Other int // the subset of Gone that failed differently instead
}

// Decisive reports whether the failure disappeared with every alternative value.
func (d Decision) Decisive() bool { return d.Gone == d.Tried }

// NeighbourOptions configure [Neighbours].
type NeighbourOptions struct {
	Drawn []Drawn // every choice of the failing run, in order
	// Run replays choices and returns the failure's fingerprint, or "" if the run passes. It is
	// required, and must be safe for concurrent use if Workers > 1.
	Run         func(choices []uint32) (fingerprint string)
	Fingerprint string // the original failure's fingerprint
	Count       int    // number of decisions to vary; default 50
	Workers     int    // concurrent runs; default 1
}

// routine lists the functions whose choices only decide latency, scheduling and background work.
var routine = []string{
	"sim.(*World).pick", "sim.(*Process).enter", "sim.(*World).takePermit", "sim.(*World).spawn",
	"sim.New", "sim.(*World).setPolicy", ").latency",
}

// Telling reports whether a choice concerns clients, faults or crashes rather than scheduling or
// timing.
func Telling(d Drawn) bool {
	return !slices.ContainsFunc(routine, func(r string) bool { return strings.Contains(d.Site, r) })
}

// Neighbours varies one decision at a time and reports, in run order, whether the failure
// disappears. It prefers [Telling] decisions, then non-zero ones, then later ones. The other
// choices keep their values, although those after the varied one may then decide something else.
//
// It returns [ErrPasses] if o.Fingerprint is empty, and another error if replaying o.Drawn does not
// reproduce the failure.
func Neighbours(o NeighbourOptions) ([]Decision, error) {
	if o.Fingerprint == "" {
		return nil, ErrPasses
	}
	if o.Count < 1 {
		o.Count = 50
	}
	choices := make([]uint32, len(o.Drawn))
	for i, d := range o.Drawn {
		choices[i] = d.Value
	}
	if o.Run(choices) != o.Fingerprint {
		return nil, errors.New("shrink: replaying the run does not reproduce its failure")
	}
	decisions := pickDecisions(o)
	forEach(len(decisions), max(o.Workers, 1), func(i int) { decisions[i].vary(choices, o) })
	slices.SortFunc(decisions, func(a, b Decision) int { return a.Index - b.Index })
	return decisions, nil
}

// pickDecisions selects the decisions to vary, latest first within each class: telling and
// non-zero, telling and zero, then the rest.
func pickDecisions(o NeighbourOptions) (picked []Decision) {
	classes := []struct{ telling, zero bool }{{true, false}, {true, true}, {false, false}, {false, true}}
	for _, class := range classes {
		for i := len(o.Drawn) - 1; i >= 0 && len(picked) < o.Count; i-- {
			d := o.Drawn[i]
			isZero := d.Value == 0
			if Telling(d) == class.telling && isZero == class.zero {
				picked = append(picked, Decision{Drawn: d, Index: i})
			}
		}
	}
	return picked
}

// vary reruns the failing input with alternative values for the decision.
func (d *Decision) vary(choices []uint32, o NeighbourOptions) {
	for _, v := range others(d.N, d.Value) {
		c := slices.Clone(choices)
		c[d.Index] = v
		d.Tried++
		switch f := o.Run(c); {
		case f == "":
			d.Gone++
		case f != o.Fingerprint:
			d.Gone++
			d.Other++
		}
	}
}

// others returns up to four other values in [0,n): 0, the nearest ones, and a distant one.
func others(n uint64, v uint32) (list []uint32) {
	for _, x := range []uint64{0, uint64(v) + 1, uint64(v) - 1, (uint64(v) + n/2) % n, n - 1} {
		if x < n && x != uint64(v) && !slices.Contains(list, uint32(x)) && len(list) < 4 {
			list = append(list, uint32(x))
		}
	}
	return list
}
