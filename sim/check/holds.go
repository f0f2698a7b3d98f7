package check

import (
	"strings"
	"time"

	"narad/env"
	"narad/sim"
	"narad/sim/point"
)

// Hold is a period in which the simulator keeps a task waiting at a point. It extends the deadlines
// of work that has to wait for that task. In a cluster it can make a peer's call time out, so it
// also counts as a fault of its node, and waives what a lost response does.
type Hold struct {
	Task        sim.Task
	Delays      point.Delays // what has to wait at its point
	Path        string       // of the task's last file call before the point
	From, Until env.Instant  // in true time

	awaited  bool // by the retirement of the partition that the task was using
	consumes bool // the task is the pump, or is in a consume
}

// Held records a hold that begins now.
func (n *Node) Held(h Hold) {
	_, inConsume := n.taken[h.Task.ID()]
	h.consumes = inConsume || h.Task == n.pump
	n.taskHolds = append(n.taskHolds, h)
	n.Goal("a task was held at a point")
	if n.cluster != nil && h.Delays.Has(point.Caller) {
		n.cluster.faults = append(n.cluster.faults,
			&fault{cause: HeldTask, node: n.name, until: h.Until.Add(aftermath)})
	}
}

// markAwaitedHolds runs when p's log has closed. If its topic was deleted or purged, requests for
// the successor have waited for the holds that kept the log open.
func (n *Node) markAwaitedHolds(p *partition) {
	topic := n.cycle.known[topicKey{p.key.Topic, p.topic.ID}]
	if !topic.gone {
		return
	}
	for i, h := range n.taskHolds {
		if int64(h.Until) > topic.goneAt && h.Delays.Has(point.Retirement) && h.isIn(p) {
			n.taskHolds[i].awaited = true
		}
	}
}

// isIn reports whether the held task's last file call was in p's directory.
func (h Hold) isIn(p *partition) bool { return strings.HasPrefix(h.Path, p.directory()) }

// DelaysProduces reports whether a produce may have to wait for the held task.
func (h Hold) DelaysProduces() bool { return h.Delays.Has(point.Produces) }

// delaysConsumes reports whether a consume may have to wait for the held task: the pump or a
// consume on its way through the engine, or a task that opens or closes a partition.
func (h Hold) delaysConsumes() bool {
	return h.consumes || h.locksPartition()
}

// locksPartition reports whether the held task is opening, closing or retiring a partition, or
// holds up its retirement, which keeps requests out of it.
func (h Hold) locksPartition() bool { return h.awaited || h.Delays.Has(point.Partition) }

// delaysSpills reports whether a spill of p's ledger may have to wait for the held task. Until a
// spill ends it withholds its entries, and a full ledger takes in no more.
func (h Hold) delaysSpills(p *partition) bool { return h.Delays.Has(point.Spills) && h.isIn(p) }

// AckHeldFor returns for how long holds have delayed the ack that the running task began at the
// given true time.
func (n *Node) AckHeldFor(since env.Instant) time.Duration {
	task := n.World.Current()
	return n.HeldFor(since, func(h Hold) bool { return h.Task == task || h.locksPartition() })
}

// ChangesHeldSince reports whether a hold may have kept topic changes waiting since the given true
// time. They run one at a time, so each waits for one that is held in the metastore. A purge or a
// delete also waits for a partition that is locked.
func (n *Node) ChangesHeldSince(since env.Instant) bool {
	delays := func(h Hold) bool { return h.Delays.Has(point.Changes) || h.locksPartition() }
	return n.HeldFor(since, delays) > 0
}

// HeldFor returns for how long since the given true time some task was held in a way that delays
// selects. Holds that overlap count once.
func (n *Node) HeldFor(since env.Instant, delays func(Hold) bool) (total time.Duration) {
	now := n.World.Now()
	for _, h := range n.taskHolds { // in the order of From
		from, until := max(h.From, since), min(h.Until, now)
		if from < until && delays(h) {
			total += until.Sub(from)
			since = until
		}
	}
	return total
}
