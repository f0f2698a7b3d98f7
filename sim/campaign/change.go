package campaign

import (
	"slices"
	"strings"

	"narad/sim/check"
	"narad/sim/workload"
)

// Change lists the simulated packages that a user has changed, as paths within the module. A
// campaign says little about a change unless it reaches the goals of those packages.
type Change []string

// area is what exercises one package.
type area struct {
	// goals has IDs, separated by commas. One also stands for the goals that add words to it.
	goals string
	// profile, if set, runs the package far more than the main profiles do.
	profile workload.Profile
}

// areas has the packages that only some goals are about. To be on the safe side, a package that is
// not here has all goals, and a goal that is not here belongs to every package.
var areas = map[string]area{
	"wal": {goals: "S-40, S-41, S-42, RTY-18"},
	"segment": {
		goals:   "S-24, S-25, S-26, S-39 resent, S-43, RTY-03",
		profile: workload.ReclaimProfile,
	},
	"committer": {goals: "S-11, S-12, S-13, S-14, S-15, S-16, S-17, S-18, S-19, S-20, S-21, S-22, " +
		"S-23, INV-34 restart"},
	"inflight": {goals: "S-03, S-04, S-05, S-06, S-07, S-08, S-09, S-10, S-23, S-25, S-26, " +
		"INV-34 redelivery, INV-34 quiet, RTY-05, RTY-09, RTY-14, RTY-16, RTY-17"},
	"engine/dispatch": {goals: "S-39, S-40, S-41, S-45, S-46, spilled and delivered, INV-15, " +
		"INV-34 dispatchers, INV-34 reroute, RTY-12, RTY-18"},
	"engine/ledger": {
		goals:   "RTY-03, RTY-05, RTY-09, RTY-10, RTY-11, RTY-12, RTY-13, RTY-14, RTY-17",
		profile: workload.TrackedProfile,
	},
	"engine/waitqueue": {goals: "S-01, S-02, S-03, S-04, S-27, S-28, S-29, S-30, S-31, CON-50"},
	"engine/schedule":  {profile: workload.SchedulesProfile},
	"cluster/consume":  {goals: "S-27, S-28, S-29, S-30, S-31, S-32, S-34, S-38, CON-50"},
	"cluster/move":     {goals: "S-14, S-44, RTY-13 moved, RTY-17"},
	"cluster/fanout": {
		goals:   "INV-33, RTY-09, RTY-10",
		profile: workload.FanoutOnlyProfile,
	},
	"cluster/remote": {goals: "INV-33 remote"},
	"cluster/group":  {profile: workload.ReplicasProfile},
}

func (a area) has(g check.Goal) bool {
	return slices.ContainsFunc(strings.Split(a.goals, ", "), func(id string) bool {
		return strings.HasPrefix(g.ID+" ", id+" ")
	})
}

func belongsTo(g check.Goal, pkg string) bool {
	if a, listed := areas[pkg]; !listed || a.has(g) {
		return true
	}
	for _, a := range areas { // order-free: any
		if a.has(g) {
			return false
		}
	}
	return true
}

// AllGoals returns the goals of the checks, and those of the paths that remove data.
func AllGoals() []check.Goal { return slices.Concat(check.Goals(), workload.ErasureGoals()) }

// Goals returns the goals of the changed packages.
func (c Change) Goals() []check.Goal {
	return slices.DeleteFunc(AllGoals(), func(g check.Goal) bool {
		return !slices.ContainsFunc(c, func(pkg string) bool { return belongsTo(g, pkg) })
	})
}

// changeSeeds is the least number of seeds in a sample of a changed package's own profile.
const changeSeeds = 30

func (c Change) seedsOf(p workload.Profile) uint64 {
	if slices.ContainsFunc(c, func(pkg string) bool { return areas[pkg].profile == p }) {
		return changeSeeds
	}
	return 0
}

// Missed returns the goals that have no count in reached.
func Missed(goals []check.Goal, reached map[string]int) []check.Goal {
	return slices.DeleteFunc(slices.Clone(goals), func(g check.Goal) bool { return reached[g.ID] > 0 })
}

// profilesFor returns the profiles whose seeds reach some goals.
func profilesFor(goals []check.Goal) (list []workload.Profile) {
	for _, g := range goals {
		p := workload.NodeProfile
		switch {
		case slices.Contains(workload.ErasureGoals(), g):
			p = workload.ErasuresProfile
		case g.Scope == check.Cluster:
			p = workload.ClusterProfile
		}
		if !slices.Contains(list, p) {
			list = append(list, p)
		}
	}
	return list
}
