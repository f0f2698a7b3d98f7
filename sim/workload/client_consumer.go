package workload

import (
	"cmp"
	"errors"
	"time"

	"narad/cluster"
	"narad/engine"
	"narad/engine/private"
	"narad/env"
	"narad/inflight"
	"narad/sim"
	"narad/sim/check"
)

// This file has the consumers of the traffic. They consume singly and in batches, disconnect while
// they wait, and replay old offsets; client_settle.go has what they do with a message. Every
// response is checked: a delivery must match what was produced and stored, an empty response must
// not hide an available message, and an error needs a fault that explains it.

// consumer is a client that consumes one topic.
type consumer struct {
	node      *node
	id        int // client ID in histories
	spec      engine.TopicSpec
	partition int32
	held      []held // leased messages not yet acked
}

// held is a message that a client holds.
type held struct {
	message  int
	handle   inflight.Handle
	delivery *engine.Delivery
	// needsSetting is set if the next call on this lease depends on a setting of the topic. A
	// member may then have to ask the metastore's leader, so a fault on any node can fail the call.
	needsSetting bool
}

func (n *node) newConsumer(topic int) *consumer {
	r := n.run
	r.nextID++
	return &consumer{node: n, id: r.nextID, spec: r.plan.Topics[topic], partition: engine.AnyPartition}
}

// consumeLoop consumes until the traffic ends, handling each message according to the plan's
// client mix.
func (n *node) consumeLoop() {
	r := n.run
	n.createTopics()
	if r.w.Chance(1, 5) {
		n.topicsLoop()
		return
	}
	c := n.newConsumer(r.w.Choose(r.plan.consumed()))
	if percent(r.w, r.plan.Clients.Pinned) {
		c.partition = int32(r.w.Choose(c.spec.Partitions))
	}
	for !r.stopping {
		got := c.receive(r.randomWait(r.plan.Wait))
		c.handleAll(got)
		if len(got) > 0 {
			continue
		}
		c.ackHeld()
		if percent(r.w, r.plan.Clients.Replay) {
			c.replay()
		}
		r.sleep(r.randomWait(r.plan.Pause))
	}
	c.ackHeld()
}

// receive requests one message or a batch. It returns nil if it gets none, for whatever reason.
func (c *consumer) receive(wait time.Duration) []held {
	c.node = c.node.next()
	r := c.node.run
	if r.w.Choose(4) == 0 {
		wait = 0
	}
	q := c.newCall(wait)
	if percent(r.w, r.plan.Clients.Batch) || r.uses(fullBatches) && r.w.Chance(1, 2) {
		q.count = r.batchOf(r.size(consumeBatch, 1+r.w.Choose(20)))
		if r.w.Choose(3) == 0 {
			q.limit(r.w.Choose(10))
		}
	}
	if r.isTracked(c.spec) && r.w.Chance(1, 4) {
		q.req.Visibility = c.drawVisibility()
	}
	if !q.send(wait) {
		return nil
	}
	return c.accept(q)
}

// send makes the call, and reports whether its client has got a response.
func (q *consumeCall) send(wait time.Duration) bool {
	n, r := q.node, q.node.run
	q.abandoned = r.plan.Tracked.Entries > 0 && r.w.Chance(1, 12)

	// Some clients disconnect: they stop waiting early, and then cancel their request.
	timeout := wait + 20*time.Second
	leaves := percent(r.w, r.plan.Clients.Cancel)
	if leaves {
		timeout = r.duration(0, wait)
	}
	l := &cancelledConsume{proc: n.proc}
	got := n.call("consume", timeout, func(eng *engine.Internals) {
		q.ask(eng)
		l.returned = true
	})
	cancel := func(*engine.Internals) { q.req.Cancel() }
	if got == unknown && leaves && n.call("cancel", time.Second, cancel) == responded {
		n.cancelled = append(n.cancelled, l)
	}
	return got == responded
}

// consumeCall is a consume request and its response.
type consumeCall struct {
	asked      env.Instant // true time when it was sent
	req        private.ConsumeRequest
	sources    []cluster.Source            // of a multi-topic consume, which ignores req.Topic
	count      int                         // 0: not a batch
	fits       int                         // how many messages fit in the response, or 0 if unlimited
	fit        func(*engine.Delivery) bool // enforces fits; nil if unlimited
	deliveries []*engine.Delivery
	err        error
	node       *node // the node that serves the call, and whose checker sees it
	internal   bool  // the messages are for a redrive, not for a consumer
	abandoned  bool  // a response with tracked messages does not reach the consumer
}

// newCall prepares a consume request that is about to be sent.
func (c *consumer) newCall(wait time.Duration) *consumeCall {
	n := c.node
	return &consumeCall{
		asked: n.run.e.Now(),
		req: private.ConsumeRequest{
			Topic:     c.spec.Name,
			Partition: engine.Pin(c.partition),
			Wait:      wait,
		},
		node: n,
	}
}

// limit leaves room for only n messages in the response. The first message is delivered even if it
// does not fit (CON-29).
func (q *consumeCall) limit(n int) {
	q.fits = max(n, 1)
	asked := 0
	q.fit = func(*engine.Delivery) bool {
		asked++
		return asked <= n
	}
}

// room returns how many messages the response may have.
func (q *consumeCall) room() int {
	return min(max(q.count, 1), cmp.Or(q.fits, q.count, 1), engine.MaxConsumeBatch)
}

// ask makes the call inside the node's process, and tells the checkers when it begins and returns.
func (q *consumeCall) ask(eng *engine.Internals) {
	n := q.node
	n.check.ConsumeBegins()
	knew := n.knows(q.req.Topic, q.req.Visibility > 0)
	confirmed := n.confirms()
	served := q.serve()
	healthy := n.run.cluster == nil && q.sources == nil && !n.check.Waive(check.UncheckedSupply, n.diskTrouble())
	if healthy {
		n.check.Supplies(q.req.Topic, q.req.Partition.Index())
	}
	if q.internal {
		q.put(n.unrecordedFront(eng))
	} else {
		q.put(n.front(eng))
	}
	if healthy && (q.err == nil || errors.Is(q.err, engine.ErrEmpty)) {
		n.check.Supplied(q.deliveries, q.room())
	}
	confirmed(q.err)
	// This is not deferred, because the call never returns in a dead process.
	n.check.ConsumeReturned(n.proc.Env().Now())
	if f := n.run.cluster; f != nil {
		f.consumed(q, knew())
	}
	served(eng)
}

// put sends the request to a queue and stores the response.
func (q *consumeCall) put(to queue) {
	if q.sources != nil {
		q.deliveries, q.err = to.ConsumeTopics(&q.req, q.sources, q.count, q.fit)
		return
	}
	if q.count > 0 {
		q.deliveries, q.err = to.ConsumeBatch(&q.req, q.count, q.fit)
		return
	}
	d, err := to.Consume(&q.req)
	q.err = err
	if err == nil {
		q.deliveries = []*engine.Delivery{d}
	}
}

// accept checks the response to a consume, and returns the messages that the client now holds.
func (c *consumer) accept(q *consumeCall) (got []held) {
	r := c.node.run
	if q.err != nil {
		if errors.Is(q.err, engine.ErrEmpty) {
			// A partition that fails every operation appears empty.
			refused := check.DiskFault.If(c.node.faulted && r.plan.Stuck > 0)
			err := c.node.check.Empty(c.spec.Name, c.partition, q.asked)
			if err != nil && !c.node.check.Waive(check.LateDelivery, refused) {
				r.w.Fail(err)
			}
			c.checkWait(q)
		}
		c.checkError(partitionOrAny(q.req.Partition.Index(), q.req.Visibility > 0), q.err, q.asked)
		return nil
	}
	if q.count > 0 {
		if err := check.Batch(q.deliveries, q.count, q.fits); err != nil {
			r.w.Fail(err)
			return nil
		}
	}
	c.node.check.Received(q.deliveries, q.req.Visibility)
	for _, d := range q.deliveries {
		id, err := r.messages.Delivered(c.node.site(), d)
		if err != nil {
			r.w.Fail(err)
			return nil
		}
		if err := c.checkStored(id, d); err != nil {
			r.w.Fail(err)
			return nil
		}
		got = append(got, held{message: id, handle: d.Handle, delivery: d})
	}

	// A topic-wide consume must rotate among the partitions, so that none starves. That is only
	// checked on a single node with a healthy disk.
	n := c.node
	rotates := c.partition == engine.AnyPartition && r.cluster == nil && n.engine != nil
	mayFail := n.faulted || r.plan.ReadErrors > 0 || r.plan.LookupErrors
	if rotates && !n.check.Waive(check.UncheckedSupply, check.DiskFault.If(mayFail)) {
		if err := n.check.Served(c.spec.Name, q.deliveries[0].Partition, r.plan.Parked); err != nil {
			r.w.Fail(err)
			return nil
		}
	}
	return got
}

// checkStored checks a delivery against what its partition has stored.
func (c *consumer) checkStored(id int, d *engine.Delivery) error {
	if cluster := c.node.run.cluster; cluster != nil {
		return cluster.check.Holds(id, d)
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
	case errors.Is(err, engine.ErrTopicNotFound) && r.plan.changes():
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

// replay rereads a stored message, settled or not (CON-09).
func (c *consumer) replay() {
	r := c.node.run
	offsets := 200
	if r.cluster != nil {
		offsets = 12
	}
	c.replayOf(int32(r.w.Choose(c.spec.Partitions)), int64(r.w.Choose(offsets)))
}

// replayAtTheEnds reads near the oldest or the newest message.
func (c *consumer) replayAtTheEnds() {
	n, r := c.node, c.node.run
	partition := int32(r.w.Choose(c.spec.Partitions))
	f := n.check.Floor(c.spec.Name, partition)
	from := pick(r.w, f.Low(), f.Low(), f.HighWatermark())
	c.replayOf(partition, max(0, from+2-int64(r.w.Choose(5))))
}

func (c *consumer) replayOf(partition int32, offset int64) {
	n, r := c.node, c.node.run
	var d *engine.Delivery
	var err error
	before := n.check.Floor(c.spec.Name, partition)
	asked := r.e.Now()
	replay := func(eng *engine.Internals) {
		d, err = n.front(eng).Replay(c.spec.Name, partition, offset)
	}
	if n.call("replay", 20*time.Second, replay) != responded {
		return
	}

	key := engine.Key{Topic: c.spec.Name, Partition: partition}
	mayBeGone := offset < n.check.Low(c.spec.Name, partition) || n.check.IsRotten(key, offset) ||
		n.check.MayBeCompacted(key, offset)
	if r.cluster != nil && r.cluster.check.MayBeReclaimed(key, offset) {
		mayBeGone = true
	}
	switch {
	case err == nil:
		id, verr := r.messages.Replayed(n.site(), d)
		if verr == nil && r.cluster != nil {
			verr = r.cluster.check.Replayed(id, d, asked)
		} else if verr == nil {
			verr = n.check.Replayed(before, offset, id)
		}
		if verr != nil {
			r.w.Fail(verr)
		}
	case errors.Is(err, engine.ErrEmpty):
		if verr := n.check.ReplayFoundNothing(before, offset); verr != nil {
			r.w.Fail(verr)
		}
	case errors.Is(err, engine.ErrOffsetGone) && mayBeGone:
	default:
		c.checkError(partition, err, asked)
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

// leaks checks that removed topics have left nothing in memory (PUMP-13). Cleanup is asynchronous,
// so call it some time after the last removal.
func (n *node) leaks() {
	members, partitions := 0, 0
	got := n.call("seats", time.Minute, func(eng *engine.Internals) {
		members = eng.QueueStates()
		for _, t := range eng.Topics("", 1000) {
			partitions += int(t.Partitions)
		}
	})
	if got == responded && members > partitions {
		n.run.fail("PUMP-13", "%s: %d partitions have in-memory state, but only %d exist",
			n, members, partitions)
	}
}

// returnLoop consumes from each partition just as it is being closed as idle, and acks what it
// gets.
func (n *node) returnLoop() {
	r := n.run
	n.createTopics()
	for seen := 0; !r.stopping; {
		r.e.Sleep(5 * time.Millisecond)
		if n.check.Idled == seen {
			continue
		}
		seen = n.check.Idled
		key := n.check.LastIdled()
		for topic, spec := range r.plan.Topics {
			if spec.Name != key.Topic {
				continue
			}
			c := n.newConsumer(topic)
			c.partition = key.Partition
			// An operator may have added this partition, which is then gone if the topic was
			// recreated since.
			if c.partition < int32(spec.Partitions) {
				for _, h := range c.receive(0) {
					c.ack(h)
				}
			}
		}
	}
}
