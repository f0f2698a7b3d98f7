package workload

import (
	"slices"
	"time"

	"narad/engine"
	"narad/internal/record"
	"narad/sim"
)

// Swarm testing gives each seed a random subset of features and faults. A run with everything
// enabled would dilute each of them, and a scripted run only finds what its author expected.

func init() {
	registerInCluster((*run).followed, withBursts)
	registerInCluster((*run).followed, func(f *clusterRun) part { return part{heal: f.age} })
}

// Prefixes of the keys in Result.Goals that name a run's features and the faults that struck it.
const (
	FeatureGoal = "feature: "
	FaultGoal   = "fault: "
	StrikeGoal  = "strike: " // a fault of [LocalFaultNames]
)

// feature names an optional part of a plan. Those below occur in cluster runs.
type feature string

const (
	children    feature = "children"
	remoteChild feature = "remote child"
	retention   feature = "retention"
	clockSkew   feature = "clock skew" // the wall clocks differ by hours
	spaceFloor  feature = "free-space floor"
	bursts      feature = "bursts"
	large       feature = "large messages"
	dashboard   feature = "dashboard" // statistics and the members' status are polled
)

// clusterFeatures lists the features, each enabled in one of every oneIn runs.
var clusterFeatures = []struct {
	name   feature
	oneIn  int
	adjust func(*sim.World, *plan) // may be nil
}{
	{children, 2, nil},
	{remoteChild, 4, nil},
	{clockSkew, 3, nil},
	{spaceFloor, 6, nil},
	{bursts, 4, nil},
	{dashboard, 2, nil},
	{retention, 4, func(_ *sim.World, p *plan) {
		for i := range p.Topics {
			p.Topics[i].RetentionMs = time.Hour.Milliseconds()
		}
		if slices.Contains(p.Cluster.Features, remoteChild) {
			p.Topics[0].RetentionMs *= 24 // the minimum for its parent
		}
	}},
	{topicChanges, 3, func(w *sim.World, p *plan) {
		p.Churn = p.Traffic / time.Duration(1+w.Choose(5))
	}},
	{"idle eviction", 3, func(_ *sim.World, p *plan) { p.IdleAfter = time.Second }},
	{"few descriptors", 3, func(_ *sim.World, p *plan) { p.Files = 2 }},
	{"compression", 8, func(_ *sim.World, p *plan) { p.Codec = record.CodecZstd }},
	{large, 12, func(_ *sim.World, p *plan) { p.Size, p.Cluster.MoveRate = 40_000, 0 }},
}

// drawFeatures enables each feature by chance, and those that the run's other choices need.
func drawFeatures(w *sim.World, p *plan) {
	for _, f := range clusterFeatures {
		needed := false
		switch f.name {
		case spaceFloor:
			needed = slices.Contains(p.Cluster.Strikes, "full disk")
		case bursts:
			// A remote child splits its requests only if it has a backlog.
			needed = slices.Contains(p.Cluster.Features, remoteChild) && w.Chance(1, 2)
		}
		if !w.Chance(1, f.oneIn) && !needed {
			continue
		}
		p.Cluster.Features = append(p.Cluster.Features, f.name)
		if f.adjust != nil {
			f.adjust(w, p)
		}
	}
}

func (f *clusterRun) has(name feature) bool { return f.plan.Cluster.has(name) }

func (c *clusterPlan) has(name feature) bool { return slices.Contains(c.Features, name) }

// Pair is a feature and a fault of the cluster profile.
type Pair struct{ Feature, Fault string }

// Pairs lists every combination of a feature and a fault.
func Pairs() (all []Pair) {
	features := slices.Clone(sharedFeatures)
	for _, f := range clusterFeatures {
		features = append(features, f.name)
	}
	for _, f := range features {
		for _, fault := range FaultNames() {
			all = append(all, Pair{string(f), fault})
		}
	}
	return all
}

const maxBurst = 250

// withBursts sends a large batch to one partition, which fills the batches of every later stage.
func withBursts(f *clusterRun) (p part) {
	if f.has(bursts) {
		p.traffic = func() {
			f.during(f.randomWait(f.plan.Traffic))
			f.send(f.anyNode(), 0, f.batchOf(pick(f.w, 30, maxBurst/2, maxBurst)))
		}
	}
	return p
}

// age lets retention run on the backlog before the drain. It waits for a few retention rounds, and
// occasionally until the backlog has expired. It then checks that no node keeps expired messages.
func (f *clusterRun) age() {
	if !f.has(retention) {
		return
	}
	f.e.Sleep(70 * time.Second)
	if f.w.Chance(1, 12) {
		f.e.Sleep(2*time.Hour + 20*time.Minute)
		for _, n := range f.present() {
			n.check.Kept()
		}
	}
}

// SwarmProfile combines a random subset of the single-node profiles and request shapes.
const SwarmProfile Profile = "swarm"

func swarm(w *sim.World, p *plan) {
	for _, adjust := range []func(*sim.World, *plan){pinnedMix, capPressure, cancelStorm, churn} {
		if w.Chance(1, 4) {
			adjust(w, p)
		}
	}
	if w.Chance(2, 3) {
		diskFaults(w, p)
	}
	pick(w, crowd, largeBatches)(w, p)
}

// crowd parks enough consumers to make the wait queue grow and shrink.
func crowd(w *sim.World, p *plan) {
	p.Parked = 70 + w.Choose(300)
	p.Traffic = min(p.Traffic, 10*time.Second)
}

// largeBatches makes single produces span several WAL files, and single commits several frames.
// Frames scale with the messages, and reach about the default size with the largest.
func largeBatches(w *sim.World, p *plan) {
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
	p.DispatchBytes, p.Codec = 0, record.CodecNone
	p.Topics = []engine.TopicSpec{p.Topics[0]}
	p.Topics[0].Partitions = 1 + w.Choose(2)
}

// uses reports whether the plan has drawn a feature.
func (r *run) uses(f feature) bool { return slices.Contains(r.plan.Mix, string(f)) }
