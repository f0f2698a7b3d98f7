package check

import (
	"strings"
	"time"

	"narad/env"
	"narad/sim"
	"narad/sim/point"
)

// This file determines which deadlines are extended while the simulator holds a task.
//
// To provoke races, the simulator can stop a task for a while at a named point in the code. Other
// work may then have to wait for that task, and miss a deadline through no fault of the engine.
// Waiving all deadlines meanwhile would hide real delays. So package point declares, for each
// point, which work has to wait, and only the deadlines of that work are extended.
//
// These holds are unrelated to the holds on messages in tokens.go.

// Hold is a period in which the simulator keeps a task waiting at a point. It extends the deadlines
// of work that has to wait for that task.
//
// In a cluster, holding a task that works for a request can make a peer's call time out. Such a
// hold also counts as a fault of its node, and permits whatever a lost response permits.
type Hold struct {
	Task        sim.Task
	Delays      point.Delays // what has to wait at its point
	Path        string       // of the task's last file call before the point
	From, Until env.Instant  // in true time

	awaited  bool // the removal of the partition that the task was using waited for it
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

// markAwaitedHolds runs when p's log has closed. After a delete or purge, the topic's successor
// cannot be served until the old log is closed, and a held task that uses the log keeps it open.
// Such holds are marked, because they have delayed the requests for the successor.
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

// delaysConsumes reports whether a consume may have to wait for the held task. That is so if the
// task is the pump, is in a consume itself, or locks a partition.
func (h Hold) delaysConsumes() bool {
	return h.consumes || h.locksPartition()
}

// locksPartition reports whether the held task keeps requests out of a partition: it is opening,
// closing or removing the partition, or the removal is waiting for it.
func (h Hold) locksPartition() bool { return h.awaited || h.Delays.Has(point.Partition) }

// delaysSpills reports whether a spill of p's ledger (see ledger.go) may have to wait for the held
// task. That delays deliveries: the entries that are being spilled cannot be leased, and a full
// ledger takes in no new messages.
func (h Hold) delaysSpills(p *partition) bool { return h.Delays.Has(point.Spills) && h.isIn(p) }

// AckHeldFor returns for how long holds have delayed the ack that the running task began at the
// given true time.
func (n *Node) AckHeldFor(since env.Instant) time.Duration {
	task := n.World.Current()
	return n.HeldFor(since, func(h Hold) bool { return h.Task == task || h.locksPartition() })
}

// ChangesHeldSince reports whether a hold may have kept changes to topics waiting since the given
// true time. Changes run one at a time, so all wait for one that is held in the metastore. A purge
// or a delete also waits for a partition that is locked.
func (n *Node) ChangesHeldSince(since env.Instant) bool {
	delays := func(h Hold) bool { return h.Delays.Has(point.Changes) || h.locksPartition() }
	return n.HeldFor(since, delays) > 0
}

// HeldFor returns for how long, since the given true time, tasks were in holds for which delays
// returns true. Time in which several holds overlap counts once.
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
