package workload

import (
	"strings"
	"time"

	"narad/engine"
	"narad/sim"
	"narad/sim/check"
	"narad/sim/plan"
)

// This file has the features that shape the traffic of an engine alone, and two that slow or fail
// its disk. Each changes the mixed load so that one rare situation becomes common. They add no
// checks.

// The shapes.
const (
	cancelling    plan.Name = "cancel"
	pinning       plan.Name = "pinned"
	sparseTraffic plan.Name = "sparse"
	smallCaps     plan.Name = "caps"
	inLockstep    plan.Name = "lockstep"
	bigPayloads   plan.Name = "big"
	churning      plan.Name = "churn"
	crowding      plan.Name = "crowd"
	parking       plan.Name = "parked"
	batching      plan.Name = "large batches"
	swarming      plan.Name = "swarm"
)

// The troubles of the disk.
const (
	slowing      plan.Name = "slowdisk"
	failingReads plan.Name = "readerror"
)

func shape(name plan.Name, share int, adjust func(*sim.World, *plan.Plan)) plan.Feature {
	return plan.Feature{
		Name: name, Stage: plan.Shape, Share: share, Needs: onMixedEngine, Adjust: adjust,
	}
}

// diskTrouble returns a feature that sets the machine's only fault plan.
func diskTrouble(name plan.Name, share int, adjust func(*sim.World, *plan.Plan)) plan.Feature {
	return plan.Feature{
		Name: name, Stage: plan.Disk, Share: share, Needs: onMixedEngine, Adjust: adjust,
	}
}

func init() {
	// Another task must act while one lingers, which is likeliest if many act at the same instant.
	together := shape(inLockstep, 6, lockstep)
	together.ShareWith = when(lingering, 80)
	changing := shape(churning, 12, churn)
	changing.Brings = []plan.Name{topicChanges}
	large, several := shape(batching, 10, largeBatches), shape(swarming, 0, swarm)
	large.Conflicts = conflicts("a commit must span several frames", compression, smallDispatch)
	several.Conflicts = large.Conflicts

	features.Register(
		shape(cancelling, 6, cancelStorm), shape(pinning, 6, pinnedMix),
		shape(sparseTraffic, 6, sparseStream), shape(smallCaps, 9, capPressure),
		shape(bigPayloads, 1, bigMessages), shape(crowding, 3, crowd), shape(parking, 0, manyParked),
		together, changing, large, several,
		diskTrouble(slowing, 6, slowDisk), diskTrouble(failingReads, 4, readErrors),
	)
}

// cancelStorm makes most waits end early, at any instant, while few messages arrive.
func cancelStorm(w *sim.World, p *plan.Plan) {
	p.Clients.Cancel = 50 + w.Choose(50)
	p.Consumers = 2 + w.Choose(8)
	p.Wait = pick(w, 5*time.Millisecond, 50*time.Millisecond, 300*time.Millisecond, 2*time.Second)
	p.Pause = pick(w, 2*time.Millisecond, 20*time.Millisecond)
	p.Think = pick(w, 20*time.Millisecond, 100*time.Millisecond)
	p.Traffic = min(p.Traffic, 15*time.Second)
	p.Topics = p.Topics[:1]
}

// pinnedMix mixes pinned and topic-wide consumers.
func pinnedMix(w *sim.World, p *plan.Plan) {
	p.Clients.Pinned = 40 + w.Choose(50)
	p.Consumers = 5 + w.Choose(6)
	p.Think = pick(w, 50*time.Millisecond, 200*time.Millisecond)
	for i := range p.Topics {
		p.Topics[i].Partitions = 2 + w.Choose(3)
	}
}

// sparseStream leaves seconds between messages, so that all consumers are parked when one arrives.
func sparseStream(w *sim.World, p *plan.Plan) {
	p.Producers = 1 + w.Choose(2)
	p.Think = pick(w, 2*time.Second, 5*time.Second)
	p.Wait = 10 * time.Second
	p.Clients.Nack += 20
	p.Clients.Forget += 10
	p.Crashes = min(p.Crashes, 2)
}

// capPressure makes MaxInFlight and MaxAckedAhead so small that they withhold messages most of the
// time.
func capPressure(w *sim.World, p *plan.Plan) {
	p.Clients.Hold = 30 + w.Choose(40)
	p.Clients.Late += 5
	p.Arm = primedPoint
	p.Consumers = 3 + w.Choose(6)
	for i := range p.Topics {
		p.Topics[i].MaxInFlight = 1 + w.Choose(4)
		p.Topics[i].MaxAckedAhead = 1 + w.Choose(3)
	}
}

// slowDisk makes file operations slow, and stalls some for seconds.
func slowDisk(w *sim.World, p *plan.Plan) {
	p.Latency.Sync = sim.Range{
		Min: time.Millisecond,
		Max: pick(w, 20*time.Millisecond, 100*time.Millisecond),
	}
	p.Latency.Read = sim.Range{Min: 100 * time.Microsecond, Max: 20 * time.Millisecond}
	p.Latency.Write = p.Latency.Read
	p.Latency.Waits = pick(w, 10_000, 200_000)
	p.Latency.Stalls = 1000
	p.Latency.Stall = sim.Range{Min: 500 * time.Millisecond, Max: 3 * time.Second}
	p.Producers = 2 + w.Choose(4)
}

// readErrors injects transient read errors in partition logs.
func readErrors(w *sim.World, p *plan.Plan) {
	p.ReadErrors = pick(w, 1000, 10_000, 50_000)
}

// bigMessages makes batches hit their byte limit before their message limit.
func bigMessages(w *sim.World, p *plan.Plan) {
	p.Size = 1 << 20
	p.Think = time.Second
	p.Producers = 2
	p.Traffic = min(p.Traffic, 8*time.Second)
	p.Topics = p.Topics[:1]
	p.Topics[0].Partitions = 1
	p.Topics[0].MaxInFlight, p.Topics[0].MaxAckedAhead = 1024, 1024
	p.Clients.Batch = 80
	p.Segment, p.WALSegment = 64<<20, 64<<20
}

// churn deletes, recreates, purges and alters topics under load, and closes unused partitions.
func churn(w *sim.World, p *plan.Plan) {
	p.Churn = pick(w, 3*time.Second, time.Second, 200*time.Millisecond, 20*time.Millisecond)
	p.IdleAfter = pick(w, 0, 5*time.Second, time.Second)
	p.Traffic = min(p.Traffic, 20*time.Second)
	switch w.Choose(8) {
	case 0:
		idleConsumers(w, p)
	case 1:
		parkedDuringChurn(w, p)
	default:
		lingerAtLifecycle(w, p)
	}
}

// parkedDuringChurn parks most consumers before their topic is deleted or purged.
func parkedDuringChurn(w *sim.World, p *plan.Plan) {
	p.Churn = pick(w, time.Second, 300*time.Millisecond)
	p.Consumers = 4 + w.Choose(4)
	p.Producers = 1
	p.Think = pick(w, 500*time.Millisecond, 2*time.Second)
	p.Pause = 20 * time.Millisecond
	p.Wait = 10 * time.Second
	p.Crashes = min(p.Crashes, 3)
	p.Clients.Pinned = pick(w, 0, 30, 60)
	p.Clients.Hold, p.Clients.Late = 0, 0
	p.Policy.Linger = pick(w, "", pumpsPoint, arrivalPoint,
		"engine: topic retired, directory in place",
		"engine: acked, not reported", "engine: acked, not reported")
	p.Policy.LingerFor = pick(w, 8*time.Millisecond, 60*time.Millisecond)
}

// idleConsumers keeps consumers away until their partitions are closed as idle. They return while a
// partition is closing, and their acks must be as safe as any others.
func idleConsumers(w *sim.World, p *plan.Plan) {
	p.Churn = 3 * time.Second
	p.IdleAfter = time.Second
	p.Consumers = 1 + w.Choose(2)
	p.Producers = 1
	p.Think = pick(w, 500*time.Millisecond, 2*time.Second)
	p.Pause = 6 * time.Second
	p.Wait = 50 * time.Millisecond
	p.Crashes = 2 + w.Choose(6)

	// A lease keeps its partition open. Only a third of the runs leave leases behind.
	p.Clients.Forget = 0
	p.Clients.Late = 0
	p.Clients.Extend = 0
	if w.Choose(3) == 0 {
		p.Clients.Forget, p.Clients.Extend = 10, 50
		for i := range p.Topics {
			p.Topics[i].Visibility = 5 * time.Second
		}
	}
	p.Policy.Linger = idlePoint
	p.Policy.LingerFor = pick(w, 60*time.Millisecond, 400*time.Millisecond)
}

// lingerAtLifecycle usually holds tasks at a point where they can race with the end of an
// incarnation.
func lingerAtLifecycle(w *sim.World, p *plan.Plan) {
	if w.Choose(4) > 0 {
		p.Policy.Linger = lifecyclePoints[w.Choose(len(lifecyclePoints))]
		p.Policy.LingerFor = pick(w, 8*time.Millisecond, 60*time.Millisecond, 400*time.Millisecond)
		if p.Policy.Linger == quarantinePoint {
			// A tick must happen while the task is held.
			p.Policy.LingerFor = 400 * time.Millisecond
			p.Interval = 100 * time.Millisecond
		}
	}
}

// lockstep makes many events simultaneous, which random timing almost never does: clocks agree,
// operations take whole milliseconds or no time, and leases are short.
func lockstep(w *sim.World, p *plan.Plan) {
	p.Grid = time.Millisecond
	sync := pick(w, 0, 0, time.Millisecond)
	p.Latency = sim.Latency{
		Sync:   sim.Range{Min: sync, Max: sync},
		Stalls: p.Latency.Stalls,
		Stall:  p.Latency.Stall,
	}
	p.Consumers = pick(w, 2, 2, 3, 6)
	p.Wait = pick(w, 3*time.Millisecond, 10*time.Millisecond, 40*time.Millisecond)
	p.Pause = pick(w, time.Millisecond, 5*time.Millisecond, 50*time.Millisecond)
	p.Think = pick(w, 2*time.Millisecond, 5*time.Millisecond, 20*time.Millisecond, 50*time.Millisecond)
	p.Traffic = min(p.Traffic, 3*time.Second)
	p.Size = 50
	p.Crashes = min(p.Crashes, 3)
	p.Topics = p.Topics[:1]
	p.Topics[0].Visibility = pick(w, 5*time.Millisecond, 50*time.Millisecond, time.Second)
	p.Clients.Cancel = pick(w, 0, 20, 60)
	if p.Has(lingering) && w.Chance(1, 2) {
		p.Policy.Linger = pumpsPoint // bugs there show up least often
	}
	// Let leases expire while the task is held at that point.
	if p.Policy.Linger == servedPoint {
		p.Topics[0].Visibility = 5 * time.Millisecond
		p.Wait = pick(w, 40*time.Millisecond, 2*time.Second)
	}
	if p.Policy.Linger == pumpsPoint || w.Choose(4) == 0 {
		twoWaiters(w, p)
	}
}

// twoWaiters looks for a lost wake-up. It runs two consumers that mostly wait. One of them leaves
// while the pump is scanning for the other, just as a record arrives. If the remaining consumer
// misses that record, no later event wakes it, so the checks notice.
func twoWaiters(w *sim.World, p *plan.Plan) {
	p.Consumers, p.Producers = 2, 1
	p.Wait = 40 * time.Millisecond
	p.Pause = 50 * time.Millisecond
	p.Think = 40 * time.Millisecond
	p.Traffic = 20 * time.Second
	p.Crashes = 1
	p.Clients.Pinned, p.Clients.Batch = 0, 0
	p.Topics[0].Partitions = 1 + w.Choose(2)
	p.Topics[0].Visibility = time.Second
}

// manyParked adds ten thousand consumers that wait for messages.
func manyParked(w *sim.World, p *plan.Plan) {
	p.Parked = 10_000
	p.Traffic = 5 * time.Second
	p.Crashes = 1
	p.Producers = 1
	p.Think = time.Second
	p.Topics = p.Topics[:1]
}

// swarm combines a random subset of the other shapes.
func swarm(w *sim.World, p *plan.Plan) {
	for _, adjust := range []func(*sim.World, *plan.Plan){pinnedMix, capPressure, cancelStorm, churn} {
		if w.Chance(1, 4) {
			adjust(w, p)
		}
	}
	pick(w, crowd, largeBatches)(w, p)
}

// crowd parks enough consumers to make the wait queue grow and shrink.
func crowd(w *sim.World, p *plan.Plan) {
	p.Parked = 70 + w.Choose(300)
	p.Traffic = min(p.Traffic, 10*time.Second)
}

// largeBatches makes single produces span several WAL files, and single commits several frames.
// Frames scale with the messages, and reach about the default size with the largest.
func largeBatches(w *sim.World, p *plan.Plan) {
	p.Size = pick(w, 3000, 3000, 20_000, 20_000, 400_000)
	p.Clients.Batch = 80
	p.Frame = pick(w, p.Size/2, p.Size*5/2)
	p.Traffic = min(p.Traffic, 15*time.Second)
	p.Producers = 1
	p.Think = 300 * time.Millisecond
	if p.Size > 100_000 { // costly to simulate
		p.Traffic, p.Think = 5*time.Second, 500*time.Millisecond
	}
	p.Crashes = min(p.Crashes, 2) // more would keep the node down for most of the traffic
	p.Topics = []engine.TopicSpec{p.Topics[0]}
	p.Topics[0].Partitions = 1 + w.Choose(2)
}

// isPartitionLog reports whether a path is a file of a partition log.
func isPartitionLog(path string) bool {
	return strings.Contains(path, "/topics/") && strings.HasSuffix(path, ".log") && !check.HoldsAcks(path)
}
