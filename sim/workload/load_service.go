package workload

import (
	"slices"
	"time"

	"narad/sim"
)

// This file has what the plans for durable leases, ordered topics, named messages, a steady load,
// schedules and fanout-only parents share. Each treats a cluster, or a single node with a cluster
// layer, as a black box.

// service returns the one of those features that the plan has, or "".
func (p *plan) service() feature {
	for _, f := range []feature{durableLeases, ordering, namedActions, steadyLoad, scheduling, handingOn} {
		if slices.Contains(p.Mix, string(f)) {
			return f
		}
	}
	return ""
}

// servicePlan returns the base of such a plan, which has no topics and no faults yet.
func servicePlan(w *sim.World, f feature, policy sim.Policy, machines int) plan {
	return plan{
		Mix: []string{string(f)}, Machines: machines, Policy: policy,
		Traffic:  pick(w, 20*time.Second, 45*time.Second),
		Interval: time.Second, Tick: 100 * time.Millisecond,
		Segment:   pick[int64](w, 64<<20, 1<<12),
		IdleAfter: pick(w, 0, 0, time.Second),
		Producers: 1, Consumers: 2, Think: 3 * time.Second, Size: 1,
		Wait: 2 * time.Second, Pause: 500 * time.Millisecond,
		Clients: clientMix{
			Hold: w.Choose(30), Late: w.Choose(5), Forget: w.Choose(8), Nack: 10, Extend: w.Choose(10),
			Double: 3, Forge: 3, Cancel: w.Choose(10), Batch: 60, Retry: 25, OwnLease: 50,
		},
		// With little memory, most of a ledger's entries are in run files on disk.
		Tracked: trackedPlan{Entries: pick(w, 8, 8, 64), Horizon: 2 * time.Second},
	}
}

// drawServiceFaults completes the plan of a service. Its wall clocks are off by up to skew.
func drawServiceFaults(w *sim.World, p *plan, skew time.Duration) {
	c := &clusterPlan{
		Net: healthyNet, Lag: 10 * time.Millisecond, Skew: skew, Roam: 100,
		Outage: pick(w, time.Second, 5*time.Second, 8*time.Second),
	}
	p.Cluster, p.Latency = c, steadyLatency()
	// The guarantees can be checked only between faults, and Raft groups take longer to recover
	// from each, so they get fewer.
	gap := 8 * time.Second
	if p.Topics[0].Replicas > 1 {
		c.TailBytes, gap = pick(w, 8<<20, 1<<12), 15*time.Second
	}
	p.Crashes = max(1, int(p.Traffic/gap))
	c.Strikes = drawStrikes(w, slices.DeleteFunc(FaultNames(), p.excludes))
	if slices.Contains(c.Strikes, "full disk") {
		c.Features = append(c.Features, spaceFloor)
	}
	// Most of the code under test saves, recovers or hands over state, so every run gets the faults
	// that exercise it.
	c.Strikes = append(c.Strikes, "restart", "crash", pick(w, "disk", "disk", "torn write", "clock"))
	if p.Machines > 1 {
		c.Strikes = append(c.Strikes, "move", "move")
	}
}

// skewClocks sets the wall clocks apart at random.
func (f *clusterRun) skewClocks() {
	for _, n := range f.nodes {
		n.stepClock(pick[time.Duration](f.w, 0, 1, -1) * f.plan.Cluster.Skew)
	}
}

// stopFor stops nodes gracefully, keeps them down for d, and waits until they are back. No fault
// may be active.
func (f *clusterRun) stopFor(d time.Duration, nodes ...*node) {
	until := f.e.Now().Add(d)
	var releases []func()
	for _, n := range nodes {
		releases = append(releases, n.keepDown())
		if !n.stopGracefully() {
			f.fail("INV-10", "%s did not stop gracefully within a minute", n)
		}
	}
	f.e.Sleep(until.Sub(f.e.Now()))
	callAll(releases)
	f.awaitReady()
}
