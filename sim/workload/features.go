package workload

import (
	"slices"
	"sync"

	"narad/sim"
	"narad/sim/plan"
)

// This file has the catalog of features, and the topologies. Every other feature is registered by
// the file that plays it.

var features plan.Catalog

// The topologies.
const (
	engineAlone   plan.Name = "an engine alone" // one node, without the cluster layer
	oneMember     plan.Name = "one member"      // one node as the server runs it
	threeNodes    plan.Name = "one copy"        // three to five nodes
	threeReplicas plan.Name = "three copies"    // likewise, with replicated topics
)

func init() {
	threeMachines := func(_ *sim.World, p *plan.Plan) { p.Machines = 3 }
	features.Register(
		plan.Feature{Name: engineAlone, Stage: plan.Topology, Share: 76},
		plan.Feature{Name: oneMember, Stage: plan.Topology, Share: 24},
		plan.Feature{Name: threeNodes, Stage: plan.Topology, Share: 24, Adjust: threeMachines},
		plan.Feature{
			Name: threeReplicas, Stage: plan.Topology, Share: 24, ShareWith: when(restoring, 8),
			Adjust: threeMachines,
		},
	)
}

// Needs that many features have.
var (
	needsEngineAlone = plan.Needing("it drives an engine directly", engineAlone)
	needsMember      = plan.Needing("it needs the cluster layer",
		oneMember, threeNodes, threeReplicas)
	needsPeers     = plan.Needing("it needs several nodes", threeNodes, threeReplicas)
	needsMixedLoad = plan.Needing("only the mixed load's checks follow each partition", mixedLoad)

	// onMixedEngine is for the features that change the mixed load of an engine alone.
	onMixedEngine = []plan.Need{needsEngineAlone, needsMixedLoad}
)

// These shorten the fields of a [plan.Feature].

func needs(all ...plan.Need) []plan.Need { return all }

func conflicts(reason string, with ...plan.Name) []plan.Conflict {
	return []plan.Conflict{plan.Excluding(reason, with...)}
}

func when(with plan.Name, percent int) []plan.Share {
	return []plan.Share{{With: with, Percent: percent}}
}

func pick[T any](w *sim.World, among ...T) T { return among[w.Choose(len(among))] }

// percent returns true with a probability of n percent.
func percent(w *sim.World, n int) bool { return w.Chance(n, 100) }

// uses reports whether the run has any of the features.
func (r *run) uses(names ...plan.Name) bool { return r.plan.Has(names...) }

// Prefixes of the keys in Result.Goals that name a run's features and the faults that struck it.
const (
	FeatureGoal = "feature: "
	FaultGoal   = "fault: "
	StrikeGoal  = "strike: " // a fault of [LocalFaultNames]
)

// Pair is a feature and a fault of the cluster profile.
type Pair struct{ Feature, Fault string }

// Pairs lists every combination of a fault and a feature of the topics, their operators or their
// surroundings, under the mixed load. The caller must not change the list.
func Pairs() []Pair { return pairs() }

var pairs = sync.OnceValue(func() (all []Pair) {
	stages := []plan.Stage{plan.Surroundings, plan.Kind, plan.Topics, plan.Operators}
	for _, f := range features.Features() {
		if !slices.Contains(stages, f.Stage) || !features.CanMeet(f.Name, threeNodes, mixedLoad) {
			continue
		}
		for _, fault := range FaultNames() {
			all = append(all, Pair{string(f.Name), fault})
		}
	}
	return all
})
