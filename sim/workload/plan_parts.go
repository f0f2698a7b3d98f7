package workload

import (
	"slices"

	"narad/sim"
	"narad/sim/plan"
	"narad/sim/shrink"
)

// A failing run is easier to read with fewer parts, so the shrinker first tries to drop whole ones,
// such as a script or a kind of fault. It cannot refer to a part by its position among the choices,
// because dropping one part shifts all later choices. Each part therefore has a name. A run reports
// the parts that it has entered, and skips those in Limits.Dropped.

// The kinds of part, in the order in which the shrinker drops them.
const (
	scriptPart = iota
	faultPart
	clientPart
	topicPart
	featurePart
)

// tryEnterPart records that the run enters a part. It returns false if the part has been dropped.
func (r *run) tryEnterPart(kind int, name string) bool {
	if r.limits != nil && slices.Contains(r.limits.Dropped, name) {
		return false
	}
	entered := shrink.Part{Kind: kind, Name: name}
	if r.record && !slices.Contains(r.reached, entered) {
		r.reached = append(r.reached, entered)
	}
	return true
}

// tryBeginScript counts and logs a script, which the caller must then play. It returns false if
// the limits rule the script out.
func (r *run) tryBeginScript(name string) bool {
	if !r.mayPlay() || !r.tryEnterPart(scriptPart, "script: "+name) {
		return false
	}
	r.w.Notef(sim.StepLine, "script: %s", name)
	return true
}

// featuresOf selects the features of a run, and leaves out those that have been dropped.
func (o Options) featuresOf() plan.Set {
	row := o.Profile.row()
	row.With = slices.Concat(row.With, o.force.With)
	row.Without = slices.Concat(row.Without, o.force.Without)
	selected := features.Select(o.Seed, row)
	if o.Limits == nil {
		return selected
	}
	dropped := slices.DeleteFunc(slices.Clone(selected), func(name plan.Name) bool {
		return !slices.Contains(o.Limits.Dropped, featurePartName(name))
	})
	if o.Limits.Policy <= 0 {
		dropped = append(append(dropped, priorities), delayingTasks...)
	}
	return features.Without(selected, dropped...)
}

func featurePartName(name plan.Name) string { return FeatureGoal + string(name) }

// enterFeatures records the features that the run could do without.
func (r *run) enterFeatures(selected plan.Set) {
	for _, name := range selected {
		if r.record && features.IsOptional(selected, name) {
			r.tryEnterPart(featurePart, featurePartName(name))
		}
	}
}

// neededTopics returns how many of a plan's first topics its features cannot do without.
func neededTopics(p *plan.Plan) int {
	if p.Has(redrives, scheduling) {
		return len(p.Topics)
	}
	return 1
}

// dropTopics removes the dropped topics from the plan.
func (r *run) dropTopics() {
	p := &r.plan
	hasSpareTopics := len(p.Topics) > neededTopics(p)
	if hasSpareTopics && !r.tryEnterPart(topicPart, "all topics but the first") {
		p.Topics = p.Topics[:1]
		p.Topics[0].MaxDeliveries, p.Topics[0].DeadLetterTopic = 0, ""
	}
}
