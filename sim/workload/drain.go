package workload

import (
	"time"

	"narad/engine"
	"narad/sim"
	"narad/sim/model"
)

// This file has the phases that follow the traffic on single nodes: healing, the drain and a
// graceful restart. Once the faults have ended, every accepted message must be delivered and acked
// within a time limit (INV-02), and no acked message may return after the restart (INV-10).

// heal ends all faults: from now on every request must succeed.
func (r *run) heal() {
	r.draining = true
	r.w.Linger("", 0)
	for _, n := range r.nodes {
		n.m.Disarm()
		n.m.ClearFaults()
		n.m.SetLatency(sim.DefaultLatency())
		n.failing = false
		n.restartIfLatched()
	}
}

// restartIfLatched is called at the end of a disk fault. Some failures, such as a failed sync of
// the WAL, are latched: the node keeps refusing work even after the disk has recovered (WAL-11). An
// operator would restart such a node, and so does this function. A file call that is still in
// progress may latch the node later, so restartIfLatchedLate keeps watching.
func (n *node) restartIfLatched() {
	n.mayLatch = n.faulted
	if n.needsRestart() {
		n.m.CrashProcess()
	}
}

// restartIfLatchedLate restarts a node that has become latched after its disk fault ended. It is
// called after each event of the node.
func (n *node) restartIfLatchedLate() {
	if n.mayLatch && !n.failing && n.check.Latched() {
		n.mayLatch = false
		n.check.Goal("a disk was latched after its fault had ended")
		n.run.w.Go("operator", n.m.CrashProcess)
	}
}

// needsRestart reports whether the WAL, a directory sync or the metastore has failed. Those
// failures last until a restart, whereas a node must recover from any other by itself. It also
// reports true if the node is down or still starting after a disk fault.
func (n *node) needsRestart() bool {
	return n.faulted && (n.engine == nil || n.changeFailed || n.check.Latched())
}

// drain consumes and acks until no message is left. On timeout it fails the run and returns false.
func (r *run) drain() bool {
	tried, _, _, _ := r.messages.Counts()
	limit := r.drainLimit(tried)
	end := r.e.Now().Add(limit)
	for _, n := range r.nodes {
		for topic := range r.plan.Topics {
			r.clients.Go(n.name+" drainer", func() { n.drainLoop(topic) })
		}
	}

	for {
		pending := r.undrained()
		if pending == "" {
			break
		}
		if r.e.Now() > end {
			r.fail("INV-02", "not everything was delivered and acked %v after the faults were healed: %s",
				limit, pending)
			return false
		}
		r.e.Sleep(100 * time.Millisecond)
	}
	r.drainedPlan()
	r.drained = true
	r.clients.Wait()
	return true
}

// undrained describes what a drain still has to wait for on each node, or returns "".
func (r *run) undrained() string {
	pending := ""
	for _, n := range r.nodes {
		if ok, why := n.check.Drained(); !ok {
			pending += why + "; "
			// The checker already sees the start while Open is still running.
		} else if n.engine == nil {
			pending += n.name + " is still starting; "
		}
	}
	return pending
}

// drainLoop is a well-behaved consumer: it acks every message at once, until the drain is over.
func (n *node) drainLoop(topic int) {
	c := n.newConsumer(topic)
	for !n.run.drained {
		got := c.receiveOnce(2 * time.Second)
		for _, h := range got {
			c.ack(h)
		}
		if len(got) == 0 {
			n.run.e.Sleep(20 * time.Millisecond)
		}
	}
}

// receiveOnce makes one consume that neither disconnects nor asks for a batch.
func (c *consumer) receiveOnce(wait time.Duration) []held {
	q := c.newCall(wait)
	if c.node.call("consume", wait+time.Minute, q.ask) != responded {
		return nil
	}
	return c.accept(q)
}

// restartQuietly restarts every node gracefully. No acked message may be redelivered afterwards
// (REC-07).
func (r *run) restartQuietly() {
	for _, n := range r.nodes {
		n.stopped = true
		if !n.stopGracefully() {
			r.fail("INV-10", "%s did not stop gracefully within a minute", n)
			return
		}
		n.boot()
		for n.engine == nil {
			r.e.Sleep(10 * time.Millisecond)
		}
		for topic := range r.plan.Topics {
			n.nothingLeft(topic)
		}
	}
}

// nothingLeft consumes a topic's remaining messages, and fails the run if one was acked before. A
// message that was never acked is legitimate: a produce whose client disconnected may have been
// stored after the drain. It is acked now.
func (n *node) nothingLeft(topic int) {
	c := n.newConsumer(topic)
	for p := range c.spec.Partitions {
		c.partition = int32(p)
		key := engine.Key{Topic: c.spec.Name, Partition: c.partition}
		for got := c.receiveOnce(0); len(got) > 0; got = c.receiveOnce(0) {
			for _, h := range got {
				if n.check.WasAcked(key, h.handle.Offset) {
					n.run.fail("INV-10",
						"%s: after a graceful restart of a drained node, offset %d of %s/%d was redelivered",
						n, model.Offset(h.handle.Offset), key.Topic, p)
					return
				}
				c.ack(h)
			}
		}
	}
}
