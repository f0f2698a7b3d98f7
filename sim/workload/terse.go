package workload

import (
	"errors"
	"math"
	"time"

	"narad/engine"
	"narad/env"
	"narad/inflight"
	"narad/sim/check"
)

// A terse life has the options of the broker, whose engine leaves out most events. The checks of
// events cannot work there, so clients alone check the engine: by the messages that they sent and
// hold, and by how long they waited.

// tally receives the numbers that the engine reports instead of events, as in the broker.
type tally struct{ delivered, settled int }

// Delivered implements [engine.Tally].
func (t *tally) Delivered(_ engine.Key, messages, _ int) { t.delivered += messages }

// Acked implements [engine.Tally].
func (t *tally) Acked(engine.Key, env.Instant) { t.settled++ }

// place is where a copy of a message is stored.
type place struct {
	partition int32
	offset    int64
}

// copySeen is the clients' knowledge of a stored copy.
type copySeen struct {
	message int
	asked   env.Instant // true time: its newest lease began at this time or later
	held    bool        // its newest lease was neither nacked nor lost in a restart
	acked   bool
}

// customers are the clients of the topic of a terse life.
type customers struct {
	*stage
	messages *check.Messages
	copies   map[place]*copySeen
	there    []there // by message
}

// there is the partition of a message, and the true time since when it is available to any
// consumer. since is ever while no consumer can get it.
type there struct {
	since     env.Instant
	partition int32
}

const ever env.Instant = math.MaxInt64

// asBroker plays lives with the options of the broker. Consumers arrive together with messages, and
// stops happen during acks.
func asBroker(s *stage) {
	r := s.run
	s.node.terse = true
	s.restart(nil)
	s.spec = engine.TopicSpec{Name: "terse", Partitions: pick(r.w, 1, 3, 3*manyPartitions), Visibility: pick(r.w, time.Second, 3*time.Second)}
	var err error
	if s.node.call("create topic", time.Minute, func(eng *engine.Engine) { _, err = eng.CreateTopic(s.spec) }) != answered || err != nil {
		r.fail("AVL-01", "%s: a topic could not be created on a disk that works: %v", s.node.name, err)
	}
	c := &customers{stage: s, messages: &check.Messages{}, copies: map[place]*copySeen{}}
	for range 2 {
		for range 3 {
			c.meet()
		}
		c.leave()
		c.leave()
		c.comeBack()
		c.stopAmongAcks()
	}
	c.finish()
}

// meet lets consumers arrive at the same time as messages. Tasks are held at a drawn point
// meanwhile, so that arrivals fall into that window.
func (c *customers) meet() {
	r := c.run
	r.linger(pick(r.w, pumpsPoint, pumpsPoint, arrivalPoint, "engine: waiter popped, not served", servedPoint), 60*time.Millisecond)
	all := r.e.NewGroup()
	for range 1 + r.w.Choose(2) {
		all.Go("customer", func() {
			r.e.Sleep(r.w.Duration(0, 5*time.Millisecond))
			c.visit(pick(r.w, engine.AnyPartition, engine.AnyPartition, int32(r.w.Choose(c.spec.Partitions))), pick(r.w, 15*time.Second, 15*time.Second, 40*time.Millisecond))
		})
	}
	r.e.Sleep(r.w.Duration(0, 60*time.Millisecond))
	for range 1 + r.w.Choose(3) {
		c.send()
	}
	all.Wait()
	r.w.Linger("", 0)
}

// leave makes one consumer leave while the pump looks for a message for the other, and then sends a
// message. The other consumer must be woken, although no later event does so.
func (c *customers) leave() {
	r := c.run
	c.finish()
	r.linger(pumpsPoint, 400*time.Millisecond)
	stays := r.e.NewGroup()
	stays.Go("customer", func() { c.visit(engine.AnyPartition, 15*time.Second) })
	r.e.Sleep(500 * time.Millisecond)
	c.visit(engine.AnyPartition, r.w.Duration(time.Millisecond, 40*time.Millisecond))
	c.send()
	stays.Wait()
	r.w.Linger("", 0)
}

// comeBack returns a message to a parked consumer: another client nacks it or forgets it.
func (c *customers) comeBack() {
	r := c.run
	c.finish()
	c.send()
	got := c.ask(engine.AnyPartition, 15*time.Second, 0)
	waits := r.e.NewGroup()
	waits.Go("customer", func() { c.visit(engine.AnyPartition, 15*time.Second) })
	r.e.Sleep(500 * time.Millisecond)
	if r.w.Choose(2) == 0 {
		for _, d := range got {
			c.nack(d)
		}
	}
	waits.Wait()
}

// send produces a message.
func (c *customers) send() {
	r := c.run
	id, payload := c.messages.New(c.node.name, c.spec.Name, r.w.Choose(300))
	m := engine.Message{Topic: c.spec.Name, Partition: engine.Pin(int32(r.w.Choose(c.spec.Partitions))), Payload: payload}
	c.messages.Addressed(id, check.Address{Partition: m.Partition.Index(), Most: c.spec.Partitions})
	c.messages.Attempted(id)
	c.there = append(c.there, there{ever, m.Partition.Index()})
	var err error
	if c.node.call("produce", time.Minute, func(eng *engine.Engine) { err = eng.Produce(m) }) != answered || err != nil {
		r.fail("AVL-02", "%s: a produce failed on a disk that works: %v", c.node.name, err)
	}
	c.messages.Accepted(id)
	for _, at := range c.copies { // order-free: any match is enough
		if at.message == id {
			return // a consumer already has it
		}
	}
	c.there[id].since = r.e.Now()
}

// visit consumes and treats the messages in a drawn way.
func (c *customers) visit(partition int32, wait time.Duration) {
	r := c.run
	for _, d := range c.ask(partition, wait, pick(r.w, 0, 0, 5)) {
		switch r.w.Choose(6) {
		case 0:
			c.nack(d)
		case 1: // forgotten
		default:
			c.settle(d, (*engine.Engine).Ack, c.acked)
		}
	}
}

func (c *customers) nack(d *engine.Delivery) {
	c.settle(d, (*engine.Engine).Nack, func(at *copySeen) { at.held, c.there[at.message].since = false, c.run.e.Now() })
}

func (c *customers) acked(at *copySeen) {
	at.acked = true
	c.there[at.message].since = ever
	c.messages.Acked(at.message, true)
}

// settle ends a lease. done is called at the instant at which the engine confirms it.
func (c *customers) settle(d *engine.Delivery, do func(*engine.Engine, string, inflight.Handle) error, done func(*copySeen)) {
	at := c.copies[place{d.Partition, d.Offset}]
	if err := c.messages.Intact(at.message, d); err != nil {
		c.run.w.Fail(err)
	}
	c.node.call("settle", time.Minute, func(eng *engine.Engine) {
		if do(eng, c.spec.Name, d.Handle) == nil {
			done(at)
		}
	})
}

// ask consumes one message, or a batch when count is not 0, and checks the answer.
func (c *customers) ask(partition int32, wait time.Duration, count int) []*engine.Delivery {
	r := c.run
	q := question{asked: r.e.Now(), req: engine.ConsumeRequest{Topic: c.spec.Name, Partition: engine.Pin(partition), Wait: wait}, count: count}
	if count > 0 {
		q.limit(r.w.Choose(4))
	}
	if c.node.call("consume", wait+time.Minute, q.ask) != answered {
		r.fail("CON-19", "%s: a consume got no answer within its wait time and one minute", c.node.name)
	}
	switch {
	// the wait was too short for a check
	case errors.Is(q.err, engine.ErrEmpty) && wait < time.Second:
	case errors.Is(q.err, engine.ErrEmpty):
		c.missed(partition)
	case q.err != nil:
		r.fail("INV-02", "%s: a consume failed on a disk that works: %v", c.node.name, q.err)
	case len(q.answers) == 0:
		r.fail("INV-28", "%s: a batch returned no message and no error", c.node.name)
	}
	for _, d := range q.answers {
		c.got(&q, d)
	}
	return q.answers
}

// got checks a delivered message: no other client holds it, and no client has acked it.
func (c *customers) got(q *question, d *engine.Delivery) {
	id, err := c.messages.Delivered(c.node.name, d)
	if err != nil {
		c.run.w.Fail(err)
	}
	at := c.copies[place{d.Partition, d.Offset}]
	if at == nil {
		at = &copySeen{message: id}
		c.copies[place{d.Partition, d.Offset}] = at
	}
	lasts := c.spec.Visibility - c.spec.Visibility/1000 // tolerance for the difference of clocks
	switch now := c.run.e.Now(); {
	case at.acked:
		c.run.fail("INV-15", "%s: offset %d of partition %d was acked, the process was not killed since, and it was delivered again", c.node.name, d.Offset, d.Partition)
	case at.held && now < at.asked.Add(lasts):
		c.run.fail("INV-05", "%s: offset %d of partition %d was delivered twice within one lease", c.node.name, d.Offset, d.Partition)
	}
	at.asked, at.held = q.asked, true
	c.there[id].since = c.run.e.Now().Add(c.spec.Visibility + time.Second) // unless it is acked
}

// missed checks an empty answer: no message may have been available for long. Answers can overtake
// each other, so it waits a moment first.
func (c *customers) missed(partition int32) {
	r := c.run
	slack := 2 * starve(r.plan.Policy)
	since := r.e.Now().Add(-4*time.Second - slack)
	r.e.Sleep(time.Second + slack)
	for id, m := range c.there {
		if m.since < since && (partition == engine.AnyPartition || partition == m.partition) {
			r.fail("INV-17", "%s: a consume got an empty answer, although message %d was available in partition %d for %v, and still is",
				c.node.name, id, m.partition, r.e.Now().Sub(m.since))
		}
	}
}

// stopAmongAcks stops the node gracefully during acks. A message whose ack was answered must not be
// delivered again (REC-07).
func (c *customers) stopAmongAcks() {
	r, n := c.run, c.node
	for range 5 {
		c.send()
	}
	ds := append(c.ask(engine.AnyPartition, 15*time.Second, 10), c.ask(engine.AnyPartition, 0, 10)...)
	r.linger(ackedPoint, 60*time.Millisecond)
	for _, d := range ds {
		eng, at, after := n.engine, c.copies[place{d.Partition, d.Offset}], r.w.Duration(0, 40*time.Millisecond)
		n.proc.Env().Go("ack", func() {
			n.proc.Env().Sleep(after)
			if eng.Ack(c.spec.Name, d.Handle) == nil {
				c.acked(at)
			}
		})
	}
	r.e.Sleep(r.w.Duration(0, 60*time.Millisecond))
	c.restart(nil)
	r.w.Linger("", 0)
	for _, at := range c.copies { // order-free: each on its own
		if at.held = false; !at.acked {
			c.there[at.message].since = min(c.there[at.message].since, r.e.Now())
		}
	}
}

// finish acks the remaining messages. Every accepted message must be delivered.
func (c *customers) finish() {
	r := c.run
	for end := r.e.Now().Add(2 * time.Minute); c.messages.Lost() != nil; {
		if r.e.Now() > end {
			r.w.Fail(c.messages.Lost())
		}
		for _, d := range c.ask(engine.AnyPartition, time.Second, 20) {
			c.settle(d, (*engine.Engine).Ack, c.acked)
		}
	}
}
