package plan

import (
	"slices"

	"narad/sim"
)

// Name identifies a feature. Plans and coverage tables show it.
type Name string

// Set is the features of a run.
type Set []Name

// Has reports whether the set has any of the features.
func (s Set) Has(features ...Name) bool {
	for _, f := range features {
		if slices.Contains(s, f) {
			return true
		}
	}
	return false
}

// Stage says when a feature is selected, and when it adjusts the plan. Features of one stage go in
// the order in which they were registered.
type Stage int

// The stages, in their order.
const (
	Topology     Stage = iota + 1 // exactly one in each run
	Workload                      // exactly one; it draws the topics, the clients and the strikes
	Scheduling                    // how tasks are interleaved and delayed
	Storage                       // the settings of the engine and of the machines
	Disk                          // at most one: a way in which the disk fails
	Shape                         // at most one: traffic that makes a rare situation common
	Surroundings                  // what else runs beside the topics
	Kind                          // whether the topics are tracked
	Topics                        // their other settings
	Operators                     // who changes them meanwhile
	Faults                        // further faults, which may depend on all of the above
	Limits                        // the engine's size limits are scaled down
	Sizes                         // whatever changes the cost of the run
)

func (s Stage) isRequired() bool  { return s == Topology || s == Workload }
func (s Stage) isExclusive() bool { return s.isRequired() || s == Disk || s == Shape }

// Feature is something that a run may have: a topology, a workload, a setting or a kind of fault.
type Feature struct {
	Name  Name
	Stage Stage
	// Share is the percentage of the runs that get the feature, among those that can have it. With
	// 0, only a profile or another feature brings it. In a stage that every run needs, and wherever
	// the shares of rivals exceed 100, they are weights.
	Share int
	// ShareWith replaces Share in some runs. The first entry that applies counts.
	ShareWith []Share
	// Needs must all be met, by features that come earlier or that a profile forces.
	Needs []Need
	// Conflicts apply in both directions, so only one of two features declares theirs.
	Conflicts []Conflict
	// Brings lists the features that always come with this one.
	Brings []Name
	// Adjust changes the plan, and may be nil. The plan has all of its features by then. Choice 0
	// should give the simplest plan, because shrinking tries that.
	Adjust func(*sim.World, *Plan)
}

// Share is the share of a feature in the runs that have another.
type Share struct {
	With    Name
	Percent int
}

// Need restricts a feature to the runs that have one of some others.
type Need struct {
	AnyOf  []Name
	Reason string
}

// Conflict keeps a feature out of the runs that have one of some others.
type Conflict struct {
	With   []Name
	Stages []Stage // like With, for every feature of these
	If     Name    // if not "", the conflict applies only in runs that also have this
	Reason string
}

// Needing returns the need of one of the features.
func Needing(reason string, anyOf ...Name) Need { return Need{AnyOf: anyOf, Reason: reason} }

// Excluding returns a conflict with each of the features.
func Excluding(reason string, with ...Name) Conflict { return Conflict{With: with, Reason: reason} }

// Profile is a family of plans. All that it leaves open is selected as in any other run.
type Profile struct {
	With, Without []Name
}

func (f *Feature) shareIn(s Set) int {
	for _, share := range f.ShareWith {
		if s.Has(share.With) {
			return share.Percent
		}
	}
	return f.Share
}

// unmetNeed returns a need of f that s does not meet, or nil.
func (f *Feature) unmetNeed(s Set) *Need {
	for i := range f.Needs {
		if !s.Has(f.Needs[i].AnyOf...) {
			return &f.Needs[i]
		}
	}
	return nil
}

// excludes reports whether f keeps other out of a run that has s.
func (f *Feature) excludes(other *Feature, s Set) bool {
	if f == other {
		return false
	}
	if f.Stage == other.Stage && f.Stage.isExclusive() {
		return true
	}
	return slices.ContainsFunc(f.Conflicts, func(c Conflict) bool {
		isNamed := slices.Contains(c.With, other.Name) || slices.Contains(c.Stages, other.Stage)
		return isNamed && (c.If == "" || s.Has(c.If))
	})
}
