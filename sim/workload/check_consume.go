package workload

import (
	"cmp"
	"errors"

	"narad/engine"
	"narad/engine/private"
	"narad/env"
	"narad/sim"
	"narad/sim/check"
)

// This file checks consumes at a node whose checker follows its partitions. A delivery must match
// what was stored, an empty response must not hide an available message, and an error needs a fault
// that explains it.

// beginChecks tells the checkers that the call begins, and returns the function that tells them of
// its return. Call both from the node's process.
func (q *consumeCall) beginChecks() (returned func()) {
	n := q.node
	if n.blackBox {
		return func() {}
	}
	n.check.ConsumeBegins()
	knew := n.knows(q.req.Topic, q.req.Visibility > 0)
	confirmed := n.confirms()
	healthy := n.run.cluster == nil && q.sources == nil &&
		!n.check.Waive(check.UncheckedSupply, n.diskTrouble())
	if healthy {
		n.check.Supplies(q.req.Topic, q.req.Partition.Index())
	}
	return func() {
		if healthy && (q.err == nil || errors.Is(q.err, engine.ErrEmpty)) {
			n.check.Supplied(q.deliveries, q.room())
		}
		confirmed(q.err)
		n.check.ConsumeReturned(n.proc.Env().Now())
		if f := n.run.cluster; f != nil {
			f.consumed(q, knew())
		}
	}
}

// checkResponse checks a response that has reached its client.
func (c *consumer) checkResponse(q *consumeCall) {
	n, r := c.node, c.node.run
	if errors.Is(q.err, engine.ErrEmpty) {
		// A partition that fails every operation appears empty.
		refused := check.DiskFault.If(n.faulted && r.plan.Stuck > 0)
		err := n.check.Empty(c.spec.Name, c.partition, q.asked)
		if err != nil && !n.check.Waive(check.LateDelivery, refused) {
			r.w.Fail(err)
		}
		c.checkWait(q)
	}
	if q.err != nil {
		c.checkError(partitionOrAny(q.req.Partition.Index(), q.req.Visibility > 0), q.err, q.asked)
		return
	}

	n.check.Received(q.deliveries, q.req.Visibility)
	for _, d := range q.deliveries {
		id, err := r.messages.Delivered(n.site(), d)
		if err == nil {
			err = c.checkStored(id, d)
		}
		r.verify(err)
	}

	// A topic-wide consume must rotate among the partitions, so that none starves. That is only
	// checked on a single node with a healthy disk.
	rotates := c.partition == engine.AnyPartition && r.cluster == nil && n.engine != nil
	mayFail := n.faulted || r.plan.ReadErrors > 0 || r.plan.LookupErrors
	if rotates && !n.check.Waive(check.UncheckedSupply, check.DiskFault.If(mayFail)) {
		r.verify(n.check.Served(c.spec.Name, q.deliveries[0].Partition, r.plan.Parked))
	}
}

// checkStored checks a delivery against what its partition has stored.
func (c *consumer) checkStored(id int, d *engine.Delivery) error {
	if c.node.run.cluster != nil {
		return nil // another node may have it, so this is left to the history
	}
	if err := c.node.check.Belongs(id, d); err != nil {
		return err
	}
	return c.node.check.CheckTimestamp(id, d)
}

// checkWait checks how long a consume waited before returning empty.
func (c *consumer) checkWait(q *consumeCall) {
	n, r := c.node, c.node.run
	fault := cmp.Or(
		check.DiskFault.If(n.faulted || r.plan.ReadErrors > 0),
		check.DiskSlow.If(r.plan.Latency.Stalls > sim.DefaultLatency().Stalls))
	if r.cluster != nil {
		fault = r.cluster.check.Cause(q.asked)
	}
	// A consume that waits at a node without partitions of the topic returns empty as soon as that
	// node is given one (CON-06). Such a wait is rightly short.
	at, adopted := n.adopted[q.req.Topic]
	adopted = adopted && at.Add(starve(r.plan.Policy)) >= q.asked // CON-06
	err := n.check.Waited(q.asked, min(q.req.Wait, engine.MaxWait), fault)
	if err != nil && !n.check.Waive(check.WrongWait, check.Move.If(adopted)) {
		r.w.Fail(err)
	}
}

// checkError checks a consume's error. The cases without a body are errors that the run allows.
func (c *consumer) checkError(partition int32, err error, asked env.Instant) {
	n := c.node
	r := n.run
	diskMayFail := r.plan.FaultGap > 0 || r.plan.Stuck > 0 || r.plan.LookupErrors
	switch {
	case errors.Is(err, engine.ErrEmpty), errors.Is(err, engine.ErrClosed),
		errors.Is(err, private.ErrCancelled):
	case r.stillPlain(c.spec.Name, err):
	case errors.Is(err, engine.ErrTopicNotFound) && r.plan.MayDeleteTopics():
		n.notFound(c.spec.Name, asked)
	case errors.Is(err, engine.ErrLeaseGone), errors.Is(err, engine.ErrOffsetGone):
		r.fail("INV-29", "%s: a consume from %s returned 410 although it carries no handle: %v",
			n, c.spec.Name, err)
	case n.check.Waive(check.FailedConsume, check.DiskFault.If(r.plan.ReadErrors > 0)):
	case n.endedEarly(err), r.cluster.explains(n, c.spec.Name, partition, err, asked):
	case diskMayFail && (ioError(err) || errors.Is(err, engine.ErrNotPlaced) && n.mayBeUnplaced()):
		n.check.Waive(check.FailedConsume, check.DiskFault)
	default:
		r.fail("INV-02", "%s: consume from %s failed on a healthy disk: %v", n, c.spec.Name, err)
	}
}

// notFound checks a "no such topic" response.
func (n *node) notFound(topic string, asked env.Instant) {
	if err := n.check.NotFound(topic, asked); err != nil {
		n.run.w.Fail(err)
	}
}

// cancelledConsume is a consume that was cancelled before it returned.
type cancelledConsume struct {
	proc     *sim.Process
	returned bool
}

// checkCancelled checks at quiescence that no cancelled consume is still waiting (INF-37).
func (n *node) checkCancelled() {
	for _, l := range n.cancelled {
		if !l.returned && l.proc == n.proc {
			n.run.fail("INF-37", "%s: at quiescence, a cancelled consume is still waiting", n)
		}
	}
	n.cancelled = n.cancelled[:0]
}
