package workload

import (
	"slices"
	"time"

	"narad/internal/metastore"
	"narad/sim"
)

// This file combines options and features into the plan of a seed.
//
// Many bugs need a particular feature to meet a particular fault. A seed of the node profile
// therefore draws three dimensions independently: the shape of its traffic, the trouble of its
// disk, and each feature. Crashes, power losses, pauses and graceful stops are not a dimension,
// because every run can have them. A cluster seed draws the sharedFeatures, besides those of
// plan_swarm.go.

// option is one value of a dimension.
type option struct {
	name   Profile // a profile of this name, if there is one, applies only this option
	share  int     // percentage of the seeds; the remaining seeds keep the base plan
	adjust func(*sim.World, *plan)
}

var shapes = []option{
	{CancelProfile, 6, cancelStorm},
	{PinnedProfile, 6, pinnedMix},
	{SparseProfile, 6, sparseStream},
	{CapsProfile, 9, capPressure},
	{LockstepProfile, 6, lockstep},
	{BigProfile, 1, bigMessages},
	{ChurnProfile, 12, churn},
	{GapProfile, 8, retentionGap},
	{RetentionProfile, 1, shortRetention},
	{"crowd", 3, crowd},
	{"large batches", 4, largeBatches},
}

// diskTroubles exclude each other, because a machine has only one fault plan, and each of them sets
// it.
var diskTroubles = []option{
	{SlowDiskProfile, 6, slowDisk},
	{ReadErrorProfile, 4, readErrors},
	{DiskFaultProfile, 12, diskFaults},
	{"any fault", 8, anyFault},
	{FewFilesProfile, 9, fewFiles},
	{RotProfile, 4, rot},
	{StuckProfile, 7, stuck},
	{GarbageProfile, 2, garbage},
	{LyingProfile, 4, lies},
}

// unmixed are the profiles that the node profile does not draw by chance.
var unmixed = []option{
	{WideProfile, 0, wide},
	{ParkedProfile, 0, manyParked},
	{SwarmProfile, 0, swarm},
	{MetadataFaultsProfile, 0, metadataFaults},
	{ClusterProfile, 0, clustered},
	{ReplicasProfile, 0, withReplicas},
	{RestoreClusterProfile, 0, withRestores},
}

// The features that are drawn in this file, or by a load_ file. Those in sharedFeatures occur on
// single nodes and in clusters alike.
const (
	topicChanges  feature = "topic changes"
	tracking      feature = "tracked topics"
	annotating    feature = "attributes and tags"
	pausing       feature = "pauses"
	deletingAcked feature = "delete acked"
	inspecting    feature = "statistics"
	misusing      feature = "invalid requests"
	wearing       feature = "damage at rest"
	spoiledIndex  feature = "spoiled indexes"
	interrupting  feature = "interrupted syncs"
	mounting      feature = "mount point"
	tightLimits   feature = "small limits"
	durableLeases feature = "durable leases"
)

var sharedFeatures = []feature{tracking, annotating, pausing, deletingAcked}

// Every wideSeeds-th seed of the node profile uses WideProfile, which is needed for coverage but
// too slow to leave to chance.
const wideSeeds = 25

// planFor generates a plan for a profile.
func planFor(w *sim.World, seed uint64, policy sim.Policy, profile Profile) plan {
	p := drawWorkload(w, seed, policy, profile)
	if base := profile.Base(); base == NodeProfile || p.Cluster != nil {
		drawThrottling(seed, &p)
	}
	p.Detailed = p.Cluster != nil && derive(seed, "detailed", 2) == 0
	return p
}

func drawWorkload(w *sim.World, seed uint64, policy sim.Policy, profile Profile) plan {
	if slices.Contains(orderedProfiles, profile) {
		return orderedPlan(w, policy, profile)
	}
	if base := profile.scheduledBase(seed); base != "" {
		return schedulesPlan(w, policy, profile, base)
	}
	if base := profile.namedBase(seed, policy); base != "" {
		return namedPlan(w, policy, base)
	}
	if base := profile.fanoutOnlyBase(seed, policy); base != "" {
		return fanoutOnlyPlan(w, policy, base)
	}
	if profile.hasDurableLeases(seed, policy) {
		return durablePlan(w, policy, profile)
	}
	if profile.isSteady(seed) {
		return steadyPlan(w, seed, policy, profile)
	}
	p := drawPlan(w, policy)
	base := profile.Base()
	switch {
	case base == NodeProfile && seed%wideSeeds == wideSeeds/2:
		p.Mix = []string{string(WideProfile)}
		widen(w, &p, [...]int{wideTorn, wideTorn, wideFull}[seed/wideSeeds%3])
	case base == NodeProfile:
		mixNode(w, &p)
		prolongFaults(seed, &p)
		addFeatures(w, &p, profile)
		setUp(seed, &p)
		setUpNode(seed, &p)
	case base == ClusterProfile:
		p.apply(w, optionNamed(base))
		prolongFaults(seed, &p)
		addFeatures(w, &p, profile)
		setUp(seed, &p)
	default:
		p.apply(w, optionNamed(base))
	}
	if base == ClusterProfile || p.hasReplicas() {
		tightenCluster(seed, &p)
	}
	if profile.holds(seed) {
		drawHolds(w, &p)
	}
	return p
}

// mixNode draws the dimensions that only a single node has.
func mixNode(w *sim.World, p *plan) {
	trouble, shape := draw(w, diskTroubles), draw(w, shapes)
	if at := p.Policy.Linger; at == pumpsPoint || (at != "" && w.Chance(2, 5)) {
		// This run delays the tasks that reach one env.Point, to widen a race there. Another task
		// must act during that short delay, which is most likely with lockstep traffic, where many
		// operations happen at the same instant.
		shape = optionNamed(LockstepProfile)
	}
	p.apply(w, trouble)
	p.apply(w, shape) // last, because it decides how much there is to simulate

	if p.Churn == 0 && w.Chance(1, 8) {
		p.Churn = p.Traffic / pick[time.Duration](w, 3, 10, 30)
	}
	p.note(topicChanges, p.Churn > 0)
	p.Inspects = p.note(inspecting, w.Chance(1, 4))
	p.Misuses = p.note(misusing, w.Chance(1, 8))
	// With a disk that breaks its contract, no byte is certain to be redundant.
	p.Wears = p.note(wearing, w.Chance(1, 6) && p.Lies == 0 && p.Rot == 0 && !p.Garbage)
}

// addFeatures enables each shared feature by chance, or because the profile is named after it.
func addFeatures(w *sim.World, p *plan, profile Profile) {
	if p.note(tracking, w.Chance(1, 3) || profile.tracks()) {
		track(w, p)
		if p.note(annotating, w.Chance(1, 3)) {
			annotateTopics(p)
		}
	}
	p.Pauses = p.note(pausing, w.Chance(1, 8))
	if p.note(deletingAcked, w.Chance(1, 7) || profile.reclaims()) {
		deleteAcked(w, p)
	}
}

// setUp decides the operating system that the machines imitate, and the size of the dispatch
// window. Like the scheduling policy, both are derived from the seed instead of drawn, so they do
// not change while a run is shrunk.
func setUp(seed uint64, p *plan) {
	switch derive(seed, "platform", 8) {
	case 0, 1:
		p.Platform = sim.Linux
	case 2:
		p.Platform = sim.MacOS
	}
	// The dispatcher reads only so far ahead of a slow partition: by default 262,144 messages,
	// which no run reaches. With a window of a few messages, a run does reach that limit.
	if derive(seed, "small window", 8) == 0 {
		p.DispatchWindow = [...]int{4, 16}[derive(seed, "window", 2)]
		if p.Cluster == nil && p.Retention == 0 {
			p.Traffic = min(p.Traffic, 10*time.Second) // many small commits are slow to simulate
		}
	}
}

// tightenCluster scales down the size limits in a third of the cluster runs. Like setUp, it draws
// no choice.
func tightenCluster(seed uint64, p *plan) {
	if p.note(tightLimits, derive(seed, "small limits", 3) == 0) {
		p.LimitDivisor = [...]int{1 << 8, 1 << 12}[derive(seed, "divisor", 2)]
		spoilIndexesSometimes(seed, p)
		// A group splits its work into parts only if it has several partitions.
		if p.hasReplicas() {
			p.Topics[0].Partitions = max(p.Topics[0].Partitions, metastore.Groups+1)
		}
	}
}

// spoilIndexesSometimes enables fault_index.go in two thirds of the plans with small limits. Only
// with those limits is a run's short log long enough to get a saved index.
func spoilIndexesSometimes(seed uint64, p *plan) {
	p.SpoilsIndex = p.note(spoiledIndex, derive(seed, "spoiled indexes", 3) > 0)
}

// setUpNode is like setUp, for the settings that only a single node has.
func setUpNode(seed uint64, p *plan) {
	healthy := !slices.ContainsFunc(diskTroubles, func(o option) bool {
		return slices.Contains(p.Mix, string(o.name))
	})
	switch {
	case p.Churn > 0 && !p.LookupErrors:
		// No checker expects a lookup error during the deletion of a topic.
		p.Mounted = p.note(mounting, derive(seed, "mount point", 2) == 0)
	case !healthy:
	case p.Tracked.Entries > 0 && p.Retention == 0 && p.Traffic > 10*time.Second &&
		derive(seed, "stuck", 3) == 0:
		// A dedup log holds the messages with IDs that wait for an unavailable partition, so only a
		// tracked topic with a stuck partition has one. Its hardest race is between appending to it
		// and emptying it when the partition recovers. That needs a process that outlives the
		// outage, so this run has no crashes.
		p.Mix = append(p.Mix, string(StuckProfile))
		p.Stuck, p.Crashes = 5*time.Second, 0
		p.Topics[0].Partitions = max(2, p.Topics[0].Partitions)
	}
	// Messages are rerouted only after a partition has failed for seconds, and a crash restarts
	// that timer. Frequent kills would therefore keep a stuck partition from causing a reroute.
	p.Interrupts = p.note(interrupting, derive(seed, "interrupts", 5) == 0 && p.Stuck == 0)
	// At these points a dead letter or a redriven message is between two topics, either of which
	// may be deleted meanwhile.
	if p.Churn > 0 && p.Tracked.Entries > 0 {
		p.Holds, p.HoldFor = slices.Clone(trackedPoints), 400*time.Millisecond
	}
	if p.Stuck > 0 && p.Tracked.Entries > 0 {
		p.Holds, p.HoldFor = append(p.Holds, outagePoints...), max(p.HoldFor, 4*time.Second)
	}
	if p.note(tightLimits, derive(seed, "small limits", 3) == 0) {
		p.LimitDivisor = [...]int{1 << 10, 1 << 14}[derive(seed, "divisor", 2)]
		spoilIndexesSometimes(seed, p)
	}
	if derive(seed, "eviction", 2) == 0 && p.FaultGap > 0 {
		// Frequent eviction makes the pages that a failed sync has left in the cache vanish in the
		// middle of a recovery.
		p.Evict = 250_000
	}
}

// draw picks an option by its share, or the zero option. Choice 0 picks none.
func draw(w *sim.World, dimension []option) option {
	roll := 99 - w.Choose(100)
	for _, o := range dimension {
		if roll < o.share {
			return o
		}
		roll -= o.share
	}
	return option{}
}

func optionNamed(name Profile) option {
	for _, o := range slices.Concat(shapes, diskTroubles, unmixed) {
		if o.name == name {
			return o
		}
	}
	return option{}
}

func (p *plan) apply(w *sim.World, o option) {
	if o.adjust != nil {
		o.adjust(w, p)
		p.Mix = append(p.Mix, string(o.name))
	}
}

// note adds a feature to the plan's mix if it is on, and returns on.
func (p *plan) note(f feature, on bool) bool {
	if on {
		p.Mix = append(p.Mix, string(f))
	}
	return on
}

func (p *plan) hasMetadataFaults() bool {
	return slices.Contains(p.Mix, string(MetadataFaultsProfile))
}
