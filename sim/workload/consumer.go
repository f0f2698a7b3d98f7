package workload

import (
	"errors"
	"time"

	"narad/engine"
	"narad/env"
	"narad/inflight"
	"narad/sim"
	"narad/sim/check"
)

// consumer is a client that consumes one topic of one node.
type consumer struct {
	node      *node
	id        int // number of the client in histories
	spec      engine.TopicSpec
	partition int32
	held      []held // leased messages without an ack so far
}

// held is a message that a client holds.
type held struct {
	message  int
	handle   inflight.Handle
	delivery *engine.Delivery
}

func (n *node) newConsumer(topic int) *consumer {
	r := n.run
	r.nextID++
	c := &consumer{node: n, id: r.nextID, spec: r.plan.Topics[topic], partition: engine.AnyPartition}
	return c
}

// consumeLoop consumes until the traffic ends, and treats each message by the habits of the plan.
func (n *node) consumeLoop() {
	r := n.run
	n.createTopics()
	c := n.newConsumer(r.w.Choose(len(r.plan.Topics)))
	if percent(r.w, r.plan.Habits.Pinned) {
		c.partition = int32(r.w.Choose(c.spec.Partitions))
	}
	for !r.stopping {
		got := c.receive(r.pause(r.plan.Wait))
		for _, h := range got {
			c.treat(h)
		}
		if len(got) > 0 {
			continue
		}
		c.ackHeld()
		if percent(r.w, r.plan.Habits.Replay) {
			c.replay()
		}
		r.nap(r.pause(r.plan.Pause))
	}
	c.ackHeld()
}

// receive requests one message, or a batch. It returns nothing when it got none, whatever the
// reason.
func (c *consumer) receive(wait time.Duration) []held {
	c.node = c.node.next()
	n, r := c.node, c.node.run
	if r.w.Choose(4) == 0 {
		wait = 0
	}
	q := c.question(wait)
	if percent(r.w, r.plan.Habits.Batch) {
		q.count = r.batchOf(1 + r.w.Choose(20))
		if r.w.Choose(3) == 0 {
			q.limit(r.w.Choose(10))
		}
	}
	patience := wait + 20*time.Second
	leaves := percent(r.w, r.plan.Habits.Cancel)
	if leaves {
		patience = r.duration(0, wait)
	}
	l := &left{proc: n.proc}
	got := n.call("consume", patience, func(eng *engine.Engine) {
		q.ask(eng)
		l.returned = true
	})
	if got == unknown && leaves && n.call("cancel", time.Second, func(*engine.Engine) { q.req.Cancel() }) == answered {
		n.left = append(n.left, l)
	}
	if got != answered {
		return nil
	}
	return c.accept(q)
}

// question is a consume request with its answer.
type question struct {
	asked   env.Instant // true time when it was sent
	req     engine.ConsumeRequest
	count   int // 0: not a batch
	fits    int // the number of messages for which the answer has room, if it is limited
	answers []*engine.Delivery
	err     error
	node    *node // its checker follows the call from within the process; nil: it does not
}

// question makes a consume request that is about to be sent.
func (c *consumer) question(wait time.Duration) *question {
	n := c.node
	return &question{
		asked: n.run.e.Now(), req: engine.ConsumeRequest{Topic: c.spec.Name, Partition: engine.Pin(c.partition), Wait: wait},
		node: n,
	}
}

// limit gives the answer room for only n messages. The first message is delivered even if it does
// not fit (CON-29).
func (q *question) limit(n int) {
	q.fits = max(n, 1)
	asked := 0
	q.req.Fit = func(*engine.Delivery) bool {
		asked++
		return asked <= n
	}
}

func (q *question) ask(eng *engine.Engine) {
	n := q.node
	if n == nil {
		q.put(eng)
		return
	}
	n.check.ConsumeBegins()
	knew := n.knows(q.req.Topic)
	q.put(n.front(eng))
	// not deferred: in a dead process the call never returns
	n.check.ConsumeReturned(n.proc.Env().Now())
	if f := n.run.fleet; f != nil {
		f.consumed(q, knew())
	}
}

func (q *question) put(to queue) {
	if q.count > 0 {
		q.answers, q.err = to.ConsumeBatch(&q.req, q.count)
		return
	}
	var d *engine.Delivery
	if d, q.err = to.Consume(&q.req); q.err == nil {
		q.answers = []*engine.Delivery{d}
	}
}

func (c *consumer) accept(q *question) (got []held) {
	r := c.node.run
	if q.err != nil {
		if errors.Is(q.err, engine.ErrEmpty) {
			// a partition that refuses everything counts as empty
			refused := c.node.troubled && r.plan.Stuck > 0
			if err := c.node.check.Empty(c.spec.Name, c.partition, q.asked); err != nil && !refused {
				r.w.Fail(err)
			}
			c.judgeWait(q)
		}
		c.refused(q.err, q.asked)
		return nil
	}
	if q.count > 0 {
		if err := check.Batch(q.answers, q.count, q.fits); err != nil {
			r.w.Fail(err)
			return nil
		}
	}
	for _, d := range q.answers {
		id, err := r.messages.Delivered(c.node.site(), d)
		if err != nil {
			r.w.Fail(err)
			return nil
		}
		if r.fleet != nil {
			err = r.fleet.check.Holds(id, d)
		} else if err = c.node.check.Belongs(id, d); err == nil {
			err = c.node.check.Stamped(id, d)
		}
		if err != nil {
			r.w.Fail(err)
			return nil
		}
		got = append(got, held{id, d.Handle, d})
	}
	if n := c.node; c.partition == engine.AnyPartition && r.fleet == nil && n.engine != nil && !n.troubled && r.plan.ReadErrors == 0 && !r.plan.LookupErrors {
		if err := n.check.Served(c.spec.Name, q.answers[0].Partition); err != nil {
			r.w.Fail(err)
			return nil
		}
	}
	return got
}

// judgeWait checks the time of an empty answer.
func (c *consumer) judgeWait(q *question) {
	n, r := c.node, c.node.run
	prompt := !n.troubled && r.plan.Latency.Stalls <= sim.DefaultLatency().Stalls && r.plan.ReadErrors == 0
	if at, ok := n.adopted[q.req.Topic]; ok && at.Add(starve(r.plan.Policy)) >= q.asked {
		return // CON-06
	}
	if r.fleet != nil {
		prompt = r.fleet.check.Calm(q.asked)
	}
	if err := n.check.Waited(q.asked, min(q.req.Wait, engine.MaxWait), prompt); err != nil {
		r.w.Fail(err)
	}
}

// refused checks the error of a consume.
func (c *consumer) refused(err error, asked env.Instant) {
	switch {
	case errors.Is(err, engine.ErrEmpty), errors.Is(err, engine.ErrClosed), errors.Is(err, engine.ErrCancelled):
	case errors.Is(err, engine.ErrTopicNotFound) && c.node.run.plan.changes():
		c.node.notFound(c.spec.Name, asked)
	case errors.Is(err, engine.ErrLeaseGone), errors.Is(err, engine.ErrOffsetGone):
		c.node.run.fail("INV-29", "%s: a consume from %s was answered with 410, but has no handle: %v", c.node.name, c.spec.Name, err)
	case c.node.run.plan.ReadErrors > 0: // the disk causes such errors
	case c.node.conceded(err), c.node.run.fleet.explains(c.node, err, asked):
	case (c.node.run.plan.FaultGap > 0 || c.node.run.plan.Stuck > 0 || c.node.run.plan.LookupErrors) && (ioError(err) || c.node.troubled && errors.Is(err, engine.ErrNotPlaced)):
	default:
		c.node.run.fail("INV-02", "%s: consume from %s failed on a healthy disk: %v", c.node.name, c.spec.Name, err)
	}
}

// replay reads a stored message again, settled or not (CON-09).
func (c *consumer) replay() {
	r, offsets := c.node.run, 200
	if r.fleet != nil {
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
	before, asked := n.check.Floor(c.spec.Name, partition), r.e.Now()
	if n.call("replay", 20*time.Second, func(eng *engine.Engine) { d, err = n.front(eng).Replay(c.spec.Name, partition, offset) }) != answered {
		return
	}
	switch {
	case err == nil:
		id, verr := r.messages.Replayed(n.site(), d)
		if verr == nil && r.fleet != nil {
			verr = r.fleet.check.Holds(id, d)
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
	case errors.Is(err, engine.ErrOffsetGone) && (offset < n.check.Low(c.spec.Name, partition) || n.check.IsRotten(engine.Key{Topic: c.spec.Name, Partition: partition}, offset)):
	default:
		c.refused(err, asked)
	}
}

// notFound checks the answer that a topic does not exist.
func (n *node) notFound(topic string, asked env.Instant) {
	if err := n.check.NotFound(topic, asked); err != nil {
		n.run.w.Fail(err)
	}
}
