package workload

import "slices"

// This file lists the named points of the product, grouped by the runs that can reach them. The
// nemesis picks from these lists where to crash a process or hold a task.

// Points lists the named points in production code (env.Env.Point), where the scheduler may preempt
// a task or inject a crash. A test compares the list with the source.
func Points() []string {
	return slices.Concat(points, trackedPoints, outagePoints, clusterPoints, []string{deletionPoint})
}

// deletionPoint is only reached by runs with actions on named messages.
const deletionPoint = "engine: deletion logged, not settled"

// outagePoints are only reached while a partition of a tracked topic is unavailable. A task that is
// held there has decided how to handle the outage, which may be over by the time it continues.
var outagePoints = []string{
	"dispatch: dedup log entered, not written",
}

// clusterPoints are only reached by cluster runs.
var clusterPoints = []string{
	"cluster: commit received, not stored",
	"cluster: heartbeat acknowledged, lease not renewed",
	"consume: wait over, still registered",
	"engine: partitions closed, directories not arranged",
	"fanout: copied, cursor not moved",
	"fanout: feed started, cursors not read",
	"fanout: log found, not read",
	"move: copy complete, flip not proposed",
	"move: cursors read, files not listed",
	"move: seal admitted, partition not sealed",
	"move: source confirmed, partition not offered",
	"waitqueue: token popped, not spent",
}

var points = []string{
	"committer: prime not synced",
	"committer: primed, window not written",
	"committer: snapshot taken, not written",
	"committer: window synced, not flipped",
	"committer: window written, not synced",
	"consume: wait for several topics over, still watching",
	"dispatch: batch packed, not sent",
	"dispatch: commit returned, not recorded",
	"dispatch: lone record queued, not committed",
	"dispatch: spill log found empty, queue not paused",
	"engine: acked, not reported",
	"engine: consumer state read, lease table not stored",
	"engine: directory quarantined, consumer state not dropped",
	"engine: found nothing, not parked",
	"engine: idle partition closed, not forgotten",
	"engine: log resolved, nothing reserved",
	"engine: old directory quarantined, new one not in place",
	"engine: reserved, not read",
	"engine: scanned for a waiter, not answered",
	"engine: served, answer not taken",
	"engine: topic retired, directory in place",
	"engine: waiter popped, not served",
	"metastore: change planned, not proposed",
	"metastore: change synced, not confirmed",
	"metastore: change written, not synced",
	"metastore: snapshot replaced, journal not",
	"segment: active segment too old, not rolled",
	"segment: closed, files still open",
	"segment: commit failed, cut, not synced",
	"segment: commit failed, not cut",
	"segment: padding cut, not synced",
	"segment: created, name not synced",
	"segment: oldest offset raised, files still there",
	"segment: read back, not visible",
	"segment: recovered, not synced",
	"segment: segments removed, files still there",
	"segment: synced, not read back",
	"segment: tail cut, not synced",
	"segment: unlinked, not synced",
	"segment: visible, not confirmed",
	"segment: written, not synced",
	"wal: batch staged, not written",
	"wal: batch synced, not announced",
	"wal: batch written, not synced",
	"wal: checkpoint about to be synced",
	"wal: checkpoint stored, not synced",
	"wal: opened, names not synced",
	"wal: segment created, directory not synced",
	"wal: segment prepared, not synced",
	"wal: segment removed, directory not synced",
	"wal: tail written again, not synced",
	"wal: torn tail cut, not synced",
}

// Unreachable explains why the node profile cannot reach a point, or returns "" if it can.
func Unreachable(point string) string {
	if slices.Contains(clusterPoints, point) {
		return "cluster profile only"
	}
	return beyond[point]
}

// beyond lists the points that only a multi-voter metastore reaches.
var beyond = map[string]string{
	"metastore: change planned, not proposed": "only with several voters, profile metadata-faults",
}

// elsewhere lists the points that Points leaves out.
var elsewhere = slices.Concat([]string{
	"committer: at the device, not flushed", // a simulated disk has no device cache to flush
}, replicaPoints, compactionPoints, []string{claimedPoint, storedPoint})

// replicaPoints are only reached by ReplicasProfile.
var replicaPoints = []string{
	"engine: copy set aside, directory not created",
	"engine: records applied, consumer state not",
	"engine: records filled, consumer state not",
	"engine: replicated ledger saved, runs not removed",
	"group: appended, not acknowledged",
	"group: applied, not synced",
	"group: bases written, checkpoint not moved",
	"group: filled, not recorded",
}

// compactionPoints are only reached in topics that delete acked messages.
var compactionPoints = []string{
	"segment: compacted, not renamed",
	"segment: compacted file renamed, old one still in use",
}
