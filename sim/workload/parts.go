package workload

import (
	"slices"

	"narad/sim/shrink"
)

// The shrinker begins by dropping whole parts of a run. A part has a name, because any edit shifts
// the later choices, and with them the numbers of all calls and strikes.

// The kinds of part, in the order in which they are dropped.
const (
	scenarioPart = iota
	faultPart
	clientPart
	topicPart
)

// includes notes that the run has reached a part, and reports whether the limits allow it.
func (r *run) includes(kind int, name string) bool {
	if r.limits != nil && slices.Contains(r.limits.Dropped, name) {
		return false
	}
	if p := (shrink.Part{Kind: kind, Name: name}); r.record && !slices.Contains(r.reached, p) {
		r.reached = append(r.reached, p)
	}
	return true
}

// dropTopics removes the dropped topics from the plan.
func (r *run) dropTopics() {
	p := &r.plan
	redriven := slices.Contains(p.Mix, string(redrives))
	if len(p.Topics) > 1 && !redriven && !r.includes(topicPart, "all topics but the first") {
		p.Topics = p.Topics[:1]
	}
	dropped := func(f feature) bool {
		addsTopics := f == children || f == remoteChild || f == mixedTopics
		return addsTopics && !r.includes(topicPart, string(f))
	}
	p.Mix = slices.DeleteFunc(p.Mix, func(name string) bool { return dropped(feature(name)) })
	if p.Cluster != nil {
		p.Cluster.Features = slices.DeleteFunc(p.Cluster.Features, dropped)
	}
}

// begins reports whether the limits allow a scenario, which the caller must then play.
func (r *run) begins(scenario string) bool {
	if !r.mayPlay() || !r.includes(scenarioPart, "scenario: "+scenario) {
		return false
	}
	r.w.Logf("scenario: %s", scenario)
	return true
}
