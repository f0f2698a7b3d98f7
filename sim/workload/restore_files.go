package workload

import (
	"errors"
	"maps"
	"slices"

	clusternode "narad/cluster/node"
	"narad/env"
	"narad/internal/metastore"
	"narad/internal/statefile"
	"narad/sim"
	"narad/sim/disk"
	"narad/wal"
)

// This file finds the messages in snapshots and in quarantined directories, so that the judge knows
// which ones a restore may lose. It takes no simulated time.

// snapshot is a point-in-time copy of a volume.
type snapshot struct {
	node  *node
	at    env.Instant
	disk  *disk.Disk
	state *metastore.State
	holds claims // what a node that starts from it must not lose
}

func (r *restoreRun) snapshot(n *node) *snapshot {
	s := &snapshot{node: n, at: r.e.Now(), disk: n.m.Disk().Clone(), state: r.quorum.Stored(n.m)}
	r.w.Notef(sim.FaultLine, "nemesis: snapshot of %s at version %d", n.name, s.state.Sequence())
	s.disk.PowerLoss(r.w)
	s.holds = r.stored(s.disk, func(string, int32) bool { return true })

	// An accepted message that no partition has stored yet is only in a WAL. If the snapshot has
	// that WAL record, a node that starts from it must deliver the message.
	dispatched := claims{}
	for _, other := range r.nodes {
		maps.Copy(dispatched, r.traces(other.m.Disk(), "data/topics", topicNames(r.topics())))
	}
	logged := r.traces(r.withoutTornTail(s.disk), "data/ingress", topicNames(r.topics()))
	for c := range logged { // order-free: a set
		if r.judge.IsAccepted(c) && !dispatched[c] {
			s.holds[c] = true
		}
	}
	return s
}

// withoutTornTail returns a copy of d that lacks what a recovery would cut from its ingress WAL.
// Such a record got no 202, although another node may have accepted its message.
func (r *restoreRun) withoutTornTail(d *disk.Disk) *disk.Disk {
	d = d.Clone()
	dir, err := disk.FS(d).OpenRoot("data/"+statefile.WALDir, false)
	if err != nil {
		return d // the node has not created it yet
	}
	defer dir.Close()
	plan, err := wal.PlanRecovery(dir, wal.Options{})
	r.verify(err)
	for _, s := range plan.Segments {
		if s.Cut != nil {
			file, err := dir.Open(s.File)
			r.verify(err)
			r.verify(errors.Join(file.Truncate(s.Cut.Offset), file.Close()))
		}
	}
	return d
}

// noteLost tells the judge of the messages that were lost with volumes that have been replaced.
func (r *restoreRun) noteLost(lost claims) {
	for c := range lost { // order-free: a set
		r.judge.Lose(c)
	}
}

// quarantined returns the messages in the directories that the nodes report as quarantined, and
// those that wait in spill logs.
func (r *restoreRun) quarantined() claims {
	found := claims{}
	for _, n := range r.nodes {
		// A quarantine does not block a decommission, so the operator keeps the disk of a node that
		// has left.
		if n.gone {
			maps.Copy(found, r.traces(n.m.Disk(), "data", topicNames(r.topics())))
			continue
		}
		var dirs []string
		_ = n.try("status", func(b *clusternode.Node) error { // the caller polls
			for _, k := range b.Status().Work.Quarantined {
				dirs = append(dirs, k.Dir)
			}
			return nil
		})
		for _, dir := range slices.Concat(dirs, []string{"ingress/parked"}) {
			maps.Copy(found, r.traces(n.m.Disk(), "data/"+dir, topicNames(r.topics())))
		}
	}
	return found
}
