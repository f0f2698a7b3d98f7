package workload

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"narad/engine"
	"narad/sim/check"
)

// In some seeds of every workload with faults, an operator sets, changes and removes the limits of
// topics under load. check.Limits judges the leases. The steady workload is left out, because it
// demands that every message is delivered at once.

const (
	throttling   feature = "limits"
	limitingSize feature = "size limit" // package history judges it
)

// unreachedSize is a size limit that has its topic measured, and must refuse nothing.
const unreachedSize = 1 << 40

// drawThrottling takes no choice, so the other seeds stay as they were.
func drawThrottling(seed uint64, p *plan) {
	// A restore may bring back limits that were removed, and a wide run needs all its leases. No
	// patch is accepted while the retention is one that a user cannot set.
	fits := p.service() != steadyLoad && !p.has(RestoreClusterProfile) && p.Wide == 0 &&
		!p.expiresEarly()
	oneIn := 8
	if p.Topics[0].IsTracked() { // it can have twice as many settings
		oneIn = 4
	}
	p.Throttles = p.note(throttling, fits && derive(seed, "limits", oneIn) == 0)
	if p.Throttles && p.Topics[0].IsTracked() && p.service() == "" { // so that lines are spilled
		p.LimitDivisor = cmp.Or(p.LimitDivisor, 1<<12)
	}
	if spec := &p.Topics[0]; p.Throttles && (spec.DurableLeases || derive(seed, "at creation", 2) == 0) {
		limitAtCreation(spec)
	}
	p.LimitsSize = p.note(limitingSize, p.Throttles && derive(seed, "size limit", 2) == 0)
	if p.LimitsSize {
		p.Topics[0].MaxSizeBytes = unreachedSize
	}
}

// limitAtCreation gives a new topic the limits that would not change its kind.
func limitAtCreation(spec *engine.TopicSpec) {
	if !spec.IsTracked() {
		return
	}
	spec.Rate, spec.Burst = engine.Rate{N: 10 * spec.Partitions, Per: time.Second}, time.Second
	if spec.DurableLeases {
		spec.Concurrency = spec.Partitions + 1
	}
	if spec.Ordered {
		return
	}
	spec.Fair, spec.KeyRate, spec.Weights = true, engine.Rate{N: 5, Per: time.Second}, heavyKeys()
	if spec.DurableLeases {
		spec.KeyConcurrency = 2
	}
}

// heavyKeys returns weights for the first key of each kind of producer.
func heavyKeys() map[string]int { return map[string]int{"key0": 3, "0": 3} }

func (p *plan) has(option Profile) bool { return slices.Contains(p.Mix, string(option)) }

// limitChecker returns the checker that all nodes share, or nil if no topic gets limits.
func (r *run) limitChecker() *check.Limits {
	if r.throttles == nil && r.plan.Throttles {
		r.throttles = &check.Limits{Now: r.w.Now, IsDeposed: r.isDeposed}
		r.counted = append(r.counted, r.throttles.Checks)
	}
	return r.throttles
}

// noLimits is the patch that removes all limits. A fair topic stays so.
func noLimits() engine.TopicPatch {
	return engine.TopicPatch{
		Concurrency: new(0), Rate: &engine.Rate{}, Burst: new(time.Duration(0)),
		KeyConcurrency: new(0), KeyRate: &engine.Rate{}, MaxSizeBytes: new(int64(0)),
	}
}

// drawLimits returns a patch with limits that the traffic is likely to reach.
func (r *run) drawLimits(spec engine.TopicSpec) engine.TopicPatch {
	patch := noLimits()
	// The checkers of most workloads model only one kind of topic. A scenario can change the kind.
	patch.ImpliesNothing = true
	if r.plan.LimitsSize {
		patch.MaxSizeBytes = new(pick[int64](r.w, 300, 300, 3000, 30_000, unreachedSize))
	}
	patch.Burst = new(pick(r.w, 0, 0, time.Second, time.Minute))
	if spec.IsTracked() && !spec.Ordered && r.w.Chance(3, 4) {
		if r.drawFairness(&patch); r.w.Chance(2, 3) {
			return patch
		}
	}
	which := r.w.Choose(3)
	if which != 0 {
		patch.Concurrency = new(1 + r.w.Choose(spec.Partitions+3))
	}
	if which != 1 {
		patch.Rate = &engine.Rate{N: min(spec.Partitions*pick(r.w, 1, 3, 10, 300), 10_000), Per: time.Second}
	}
	return patch
}

// drawFairness adds the settings for keys to a patch.
func (r *run) drawFairness(patch *engine.TopicPatch) {
	patch.Fair, patch.Weights = new(r.w.Chance(5, 6)), new(map[string]int)
	if !*patch.Fair {
		return
	}
	patch.KeyConcurrency = new(r.w.Choose(3))
	if r.w.Chance(1, 2) {
		patch.KeyRate = &engine.Rate{N: pick(r.w, 1, 5), Per: time.Second}
	}
	if r.w.Chance(1, 2) {
		*patch.Weights = heavyKeys()
	}
}

func (f *clusterRun) startThrottling() {
	if f.plan.Throttles {
		f.clients.Go("throttler", f.nodes[0].throttleLoop)
	}
}

// throttleLoop changes the limits of the topics until the traffic ends.
func (n *node) throttleLoop() {
	r := n.run
	for pause := r.plan.Traffic / 20; r.rest(pause); pause = r.plan.Traffic / 2 {
		spec := pick(r.w, r.plan.Topics[0], pick(r.w, r.plan.Topics...))
		patch := noLimits()
		if r.w.Chance(5, 6) {
			patch = r.drawLimits(spec)
		}
		n.setLimits(spec.Name, patch)
	}
}

// removeLimits ends the limits before the drain. No fault may be active.
func (n *node) removeLimits() { n.removeLimitsExcept(func(string) bool { return false }) }

// removeLimitsExcept is like removeLimits, but accepts that some topics cannot be changed.
func (n *node) removeLimitsExcept(mayRefuse func(topic string) bool) {
	r := n.run
	for _, spec := range r.plan.Topics {
		end, done := r.e.Now().Add(drainLimit), !r.plan.Throttles
		for !done && r.e.Now() <= end {
			if done = n.setLimits(spec.Name, noLimits()); !done {
				r.e.Sleep(200 * time.Millisecond)
			}
		}
		if !done && !mayRefuse(spec.Name) {
			r.fail("AVL-01", "could not remove the limits of %s", spec.Name)
		}
	}
}

// setLimits patches a topic, in a cluster at any node, and reports whether that is done.
func (n *node) setLimits(name string, patch engine.TopicPatch) bool {
	if f := n.run.cluster; f != nil {
		n = f.anyNode()
	}
	var err error
	asked := n.run.e.Now()
	got := n.call("limit topic", changeTimeout, func(eng *engine.Internals) {
		_, err = n.alterTopic(eng, name, patch)
	})
	switch {
	case got != responded:
		return false
	case n.blackBox:
		return err == nil || errors.Is(err, engine.ErrTopicNotFound)
	}
	return n.switched(err, asked)
}
