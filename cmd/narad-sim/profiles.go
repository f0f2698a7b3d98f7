package main

import (
	"fmt"
	"strings"

	"narad/sim/workload"
)

// profiles describes every profile, in the order of the help.
var profiles = []struct {
	name workload.Profile
	what string
}{
	{workload.NodeProfile, "one node; each seed combines single-node profiles and features"},
	{workload.ClusterProfile, "three to five nodes, network partitions and partition moves"},
	{workload.ReplicasProfile, "cluster, with replicated topics and lost disks"},
	{workload.GeneratedProfile, "short random scenarios; --seed writes one to a file, shrunk if it fails"},
	{workload.EnumeratedProfile, "each state of a message meets each fault; without --seeds, the whole table"},
	{workload.ErasuresProfile, "each path that removes or overwrites data meets a fault, with something to lose"},
	{workload.TrackedProfile, "node, with delays, retries and dead letters in every seed"},
	{workload.TrackedClusterProfile, "cluster, with the same"},
	{workload.ReclaimProfile, "node, with topics that delete acked messages"},
	{workload.ReclaimClusterProfile, "cluster, with the same"},
	{workload.RestoreClusterProfile, "cluster, with volumes and metadata restored from backups"},
	{workload.OrderedProfile, "one node with an ordered topic, whose keys must take turns"},
	{workload.OrderedClusterProfile, "the same on three nodes, with partition moves"},
	{workload.OrderedReplicasProfile, "the same with three copies and lost disks"},
	{workload.NamedProfile, "operators list, delete, run and redrive single messages, with one copy or three"},
	{workload.SteadyProfile, "steady load, under which messages arrive and space is freed in time"},
	{workload.SchedulesProfile, "cron schedules through hours of faults and a change of summer time"},
	{workload.FanoutOnlyProfile, "a parent without workers, whose children come, go and lag"},
	{workload.CancelProfile, "consumers that disconnect early"},
	{workload.PinnedProfile, "consumers of one partition next to those of the whole topic"},
	{workload.SparseProfile, "seconds between messages, so that every consumer waits"},
	{workload.CapsProfile, "in-flight caps that withhold messages most of the time"},
	{workload.ParkedProfile, "ten thousand waiting consumers"},
	{workload.BigProfile, "messages of up to 1 MiB"},
	{workload.LockstepProfile, "simultaneous events: everything takes whole milliseconds"},
	{workload.ChurnProfile, "topics that are deleted, recreated, purged and altered"},
	{workload.MetadataFaultsProfile, "churn, with metadata changes that fail or commit late"},
	{workload.SwarmProfile, "a random combination of single-node profiles"},
	{workload.GapProfile, "consumers that race over messages that retention has deleted"},
	{workload.WideProfile, "thousands of messages acked out of order"},
	{workload.RetentionProfile, "hours of traffic with a one-hour retention"},
	{workload.SlowDiskProfile, "slow and stalled file operations"},
	{workload.ReadErrorProfile, "intermittent read errors in partition logs"},
	{workload.DiskFaultProfile, "writes and syncs that fail for a while; full disks"},
	{workload.FewFilesProfile, "many partitions and few file descriptors"},
	{workload.StuckProfile, "one partition that keeps failing, next to healthy ones"},
	{workload.RotProfile, "bit flips in stored messages"},
	{workload.GarbageProfile, "power losses that leave garbage in new sectors"},
	{workload.LyingProfile, "a disk that loses or misplaces writes that it has confirmed"},
	{workload.LongProfile, "ten minutes with a fixed plan, to measure the simulator's speed"},
}

func profileHelp() string {
	var b strings.Builder
	for _, p := range profiles {
		fmt.Fprintf(&b, "\n  %-16s %s", p.name, p.what)
	}
	return b.String()
}
