package workload

import (
	"slices"

	"narad/sim"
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

// dropTopics removes from the plan the dropped topics, and the dropped features that add topics.
func (r *run) dropTopics() {
	p := &r.plan
	// A redrive needs its dead-letter topic.
	hasSpareTopics := len(p.Topics) > 1 && !r.uses(redrives)
	if hasSpareTopics && !r.tryEnterPart(topicPart, "all topics but the first") {
		p.Topics = p.Topics[:1]
		p.Topics[0].MaxDeliveries, p.Topics[0].DeadLetterTopic = 0, ""
	}

	for _, f := range []feature{mixedTopics, children, remoteChild} {
		inCluster := p.Cluster != nil && slices.Contains(p.Cluster.Features, f)
		if !r.uses(f) && !inCluster {
			continue
		}
		if !r.tryEnterPart(topicPart, string(f)) {
			p.removeFeature(f)
		}
	}
}

func (p *plan) removeFeature(f feature) {
	p.Mix = slices.DeleteFunc(p.Mix, func(name string) bool { return name == string(f) })
	if c := p.Cluster; c != nil {
		c.Features = slices.DeleteFunc(c.Features, func(other feature) bool { return other == f })
	}
}
