package workload

import (
	"time"

	"narad/sim"
	"narad/sim/plan"
)

// This file has the features that decide how tasks are scheduled: whether they are starved, and at
// which point they linger. A task that lingers is delayed at that point, which widens one race
// window.

const (
	priorities  plan.Name = "priorities"
	starvation  plan.Name = "starvation"
	shortDelays plan.Name = "short delays"
	lingering   plan.Name = "lingering"
)

// delayingTasks are the features that leave no time bound to check.
var delayingTasks = []plan.Name{starvation, shortDelays, lingering}

func init() {
	sparesDeadlines := plan.Excluding("their checks hold deliveries to deadlines",
		steadyLoad, scheduling)
	sparesLeaders := plan.Conflict{
		With: services, If: threeReplicas,
		Reason: "it could depose a leader at any time, and the waivers for that would leave nothing to check",
	}
	// Clusters get fewer delays, so that more of their runs can check time bounds.
	inClusters := func(percent int) []plan.Share {
		return append(when(threeNodes, percent), when(threeReplicas, percent)...)
	}
	features.Register(
		plan.Feature{Name: priorities, Stage: plan.Scheduling, Share: 33},
		plan.Feature{
			Name: shortDelays, Stage: plan.Scheduling, Share: 33,
			ShareWith: append(inClusters(20), when(churning, 80)...),
			Conflicts: []plan.Conflict{sparesDeadlines, sparesLeaders},
		},
		plan.Feature{
			Name: starvation, Stage: plan.Scheduling, Share: 25, ShareWith: inClusters(14),
			Conflicts: append(conflicts("the scheduler has one way to starve tasks", shortDelays),
				sparesDeadlines, sparesLeaders),
		},
		plan.Feature{
			Name: lingering, Stage: plan.Scheduling, Share: 33, ShareWith: inClusters(20),
			Conflicts: append(conflicts("they hold tasks at points of their own",
				durableLeases, ordering, namedActions), sparesDeadlines),
		},
	)
}

// policyOf returns the scheduling policy of a run. It draws no choice, because the World needs it.
func policyOf(seed uint64, has plan.Set) sim.Policy {
	p := sim.Policy{Kind: sim.Uniform, Starve: has.Has(starvation), StarveFor: time.Second}
	if has.Has(priorities) {
		p.Kind = sim.Priority
	}
	if has.Has(shortDelays) {
		// Many short delays put tens of milliseconds between steps that normally run back to back.
		p.Starve, p.Alone, p.StarveGap, p.StarveFor = true, true, 100, 60*time.Millisecond
	}
	if has.Has(lingering) {
		p.Linger = lingerAt[plan.Derive(seed, "linger point", len(lingerAt))]
	}
	return p
}

// pumpsPoint is where the pump has scanned the partitions for a parked consume, found no message,
// and not yet acted on that. A message that arrives just then is easy to miss.
const pumpsPoint = "engine: scanned for a waiter, not answered"

// primedPoint is where the committer is about to write a snapshot of a partition's acks. After a
// restart, a task passes it between making the old consumer.ahead durable (priming it) and the
// first write to that file.
const primedPoint = "committer: snapshot taken, not written"

// quarantinePoint is where the directory of an incarnation that has ended is in quarantine, but its
// consumer state is still in memory.
const quarantinePoint = "engine: directory quarantined, consumer state not dropped"

// servedPoint is where a parked request has been served but has not read its result.
const servedPoint = "engine: served, answer not taken"

// arrivalPoint is where a consume has found no message and is about to park.
const arrivalPoint = "engine: found nothing, not parked"

// ackedPoint is where an ack has settled its message in memory, but has not yet told the committer,
// which saves acks to disk.
const ackedPoint = "engine: acked, not reported"

// idlePoint is where an unused partition has been closed, but the engine still lists it.
const idlePoint = "engine: idle partition closed, not forgotten"

// lifecyclePoints are where a task can race with the deletion or purge of a topic, or with the
// closing of a partition's log.
var lifecyclePoints = []string{
	"engine: acked, not reported",
	"engine: log resolved, nothing reserved",
	"engine: reserved, not read",
	// Listed three times, because this race is the rarest.
	"engine: consumer state read, lease table not stored",
	"engine: consumer state read, lease table not stored",
	"engine: consumer state read, lease table not stored",
	"committer: snapshot taken, not written",
	"engine: topic retired, directory in place",
	quarantinePoint, quarantinePoint, quarantinePoint,
}

// lingerAt are the points at which a run may hold tasks, to check that concurrent tasks do no harm.
var lingerAt = []string{
	arrivalPoint,
	"engine: waiter popped, not served",
	pumpsPoint,
	servedPoint,
	"engine: reserved, not read",
	"engine: acked, not reported",
	"engine: log resolved, nothing reserved",
	"engine: consumer state read, lease table not stored",
	"committer: snapshot taken, not written",
	"segment: visible, not confirmed",
}

// starve returns how long the policy may keep a runnable task from running.
func starve(p sim.Policy) time.Duration {
	if !p.Starve && p.Linger == "" {
		return 0
	}
	return 2 * time.Second // the same task may be starved repeatedly
}
