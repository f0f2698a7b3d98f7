package workload

import (
	"cmp"
	"slices"

	"narad/sim/plan"
)

// Profile names a family of runs. Most profiles force a few features, and leave the others to the
// seed.
type Profile string

// These profiles force only a topology, and so combine everything that it can have.
const (
	NodeProfile     Profile = "node"     // one node
	ClusterProfile  Profile = "cluster"  // three to five nodes, with one copy of each topic
	ReplicasProfile Profile = "replicas" // three copies, on volumes that may be destroyed
)

// These profiles force a workload, or a kind of topic.
const (
	LongProfile            Profile = "long" // a fixed plan, to measure the simulator's speed
	WideProfile            Profile = "wide" // thousands of messages acked ahead
	TrackedProfile         Profile = "tracked"
	TrackedClusterProfile  Profile = "tracked-cluster"
	ReclaimProfile         Profile = "reclaim" // topics that delete acked messages
	ReclaimClusterProfile  Profile = "reclaim-cluster"
	RestoreClusterProfile  Profile = "restore-cluster" // volumes and metadata go back in time
	NamedProfile           Profile = "named"           // operators act on single messages
	SteadyProfile          Profile = "steady"          // a light load with deadlines
	SchedulesProfile       Profile = "schedules"       // hours of schedules, around summer time
	FanoutOnlyProfile      Profile = "fanout-only"     // children that come, go and lag
	OrderedProfile         Profile = "ordered"
	OrderedClusterProfile  Profile = "ordered-cluster"
	OrderedReplicasProfile Profile = "ordered-replicas"
)

// These profiles force a shape of the traffic or a trouble of the disk, on an engine alone.
const (
	CancelProfile         Profile = "cancel"    // consumers that leave early
	PinnedProfile         Profile = "pinned"    // pinned and topic-wide consumers together
	SparseProfile         Profile = "sparse"    // seconds between messages
	CapsProfile           Profile = "caps"      // caps that withhold messages most of the time
	LockstepProfile       Profile = "lockstep"  // everything happens at whole milliseconds
	BigProfile            Profile = "big"       // messages of up to 1 MiB
	ChurnProfile          Profile = "churn"     // topics are deleted, recreated, purged and altered
	RetentionProfile      Profile = "retention" // hours of traffic with a one-hour retention
	GapProfile            Profile = "gap"       // consumers race for messages that have just expired
	ParkedProfile         Profile = "parked"    // ten thousand parked consumers
	SwarmProfile          Profile = "swarm"     // several shapes at once
	SlowDiskProfile       Profile = "slowdisk"  // slow and stalled file operations
	ReadErrorProfile      Profile = "readerror" // transient read errors in partition logs
	DiskFaultProfile      Profile = "diskfault" // periods of failing writes and syncs
	FewFilesProfile       Profile = "fewfiles"  // many partitions, few descriptors, failing lookups
	RotProfile            Profile = "rot"       // bit flips in stored frames
	StuckProfile          Profile = "stuck"     // a partition fails every operation for a long time
	GarbageProfile        Profile = "garbage"   // power losses leave garbage in new sectors
	LyingProfile          Profile = "lies"      // a disk loses or misplaces acknowledged writes
	MetadataFaultsProfile Profile = "metadata-faults"
)

type profileRow struct {
	name Profile
	plan.Profile
}

func forcing(names ...plan.Name) plan.Profile { return plan.Profile{With: names} }

func onOneNode(names ...plan.Name) plan.Profile {
	return plan.Profile{With: names, Without: []plan.Name{threeNodes, threeReplicas}}
}

var profileTable = []profileRow{
	{NodeProfile, onOneNode()},
	{LongProfile, forcing(fixedLoad)},
	{CancelProfile, forcing(cancelling)},
	{PinnedProfile, forcing(pinning)},
	{SparseProfile, forcing(sparseTraffic)},
	{CapsProfile, forcing(smallCaps)},
	{SlowDiskProfile, forcing(slowing)},
	{ReadErrorProfile, forcing(failingReads)},
	{LockstepProfile, forcing(inLockstep)},
	{BigProfile, forcing(bigPayloads)},
	{ChurnProfile, forcing(churning)},
	{DiskFaultProfile, forcing(failingDisk)},
	{FewFilesProfile, forcing(sharingFiles)},
	{GapProfile, forcing(retentionGaps)},
	{RotProfile, forcing(rotting)},
	{StuckProfile, forcing(stuckPartitions)},
	{GarbageProfile, forcing(garbageSectors)},
	{LyingProfile, forcing(lyingDisk)},
	{WideProfile, forcing(wideLoad)},
	{RetentionProfile, forcing(hoursOfRetention)},
	{ParkedProfile, forcing(parking)},
	{SwarmProfile, forcing(swarming)},
	{MetadataFaultsProfile, forcing(failingMetadata)},
	{ClusterProfile, forcing(threeNodes)},
	{TrackedProfile, onOneNode(tracking)},
	{TrackedClusterProfile, forcing(threeNodes, tracking)},
	{ReclaimProfile, onOneNode(deletingAcked)},
	{ReclaimClusterProfile, forcing(threeNodes, deletingAcked)},
	{ReplicasProfile, forcing(threeReplicas)},
	{RestoreClusterProfile, forcing(restoring)},
	{NamedProfile, forcing(namedActions)},
	{SteadyProfile, forcing(steadyLoad)},
	{SchedulesProfile, forcing(scheduling, hoursOfSchedules)},
	{FanoutOnlyProfile, forcing(handingOn)},
	{OrderedProfile, onOneNode(ordering)},
	{OrderedClusterProfile, forcing(threeNodes, ordering)},
	{OrderedReplicasProfile, forcing(threeReplicas, ordering)},
}

// Profiles lists all profiles.
func Profiles() (all []Profile) {
	for _, row := range profileTable {
		all = append(all, row.name)
	}
	return append(all, GeneratedProfile, EnumeratedProfile, ErasuresProfile)
}

// row returns what p forces. A profile that plays scenarios forces nothing.
func (p Profile) row() plan.Profile {
	for _, row := range profileTable {
		if row.name == cmp.Or(p, NodeProfile) {
			return row.Profile
		}
	}
	return plan.Profile{}
}

// MixesCluster reports whether most runs of p put the mixed load on a cluster.
func (p Profile) MixesCluster() bool {
	with := p.row().With
	return slices.Contains(with, threeNodes) && features.CanMeet(append(slices.Clip(with), mixedLoad)...)
}
