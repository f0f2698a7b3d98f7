package broker

import (
	"errors"
	"fmt"
	"slices"
	"sync"

	"narad/engine"
	"narad/internal/auth"
	"narad/internal/metastore"
)

// smallBody is the size up to which a body is read without looking its topic up first.
const smallBody = 64 << 10

// produceState is what a produce keeps between its steps.
type produceState struct {
	counted bool // the call is admitted, and included in Broker.producing

	given    engine.Message // as the client sent it
	prepared engine.Message // with its ID and the incarnation that it was validated against
	grouped  bool           // StoreGroup has tried to store it, with the result err
	err      error
}

// AdmitProduce authorizes a produce and counts it as in flight. A front calls it before it reads a
// body of the given size, which is negative if unknown.
func (c *Call) AdmitProduce(topic string, size int64) error {
	if err := c.Authorize(auth.Produce, topic); err != nil {
		return err
	}
	if c.produce.counted {
		return nil
	}
	if size < 0 || size > smallBody {
		if _, err := c.b.queue.Topic(topic); err != nil {
			return err
		}
	}
	if err := c.enter(c.b.limits.Produces, 1); err != nil {
		return err
	}
	c.countProducing()
	return nil
}

// countProducing includes the call in [Broker.Producing] until it ends.
func (c *Call) countProducing() {
	c.b.producing.Add(1)
	c.produce.counted = true
}

// Produce stores a message, and returns once it has been fsynced. It returns the message's ID,
// which is empty in a plain topic.
func (c *Call) Produce(m engine.Message) (id string, err error) {
	if err := c.PrepareProduce(m); err != nil {
		return "", err
	}
	return c.FinishProduce()
}

// PrepareProduce is the first half of [Call.Produce]: it makes all checks, and stores nothing. The
// front may then pass the call to [Broker.StoreGroup], and must call [Call.FinishProduce].
func (c *Call) PrepareProduce(m engine.Message) error {
	if err := c.AdmitProduce(m.Topic, 0); err != nil {
		return err
	}
	if err := c.checkRevoked(); err != nil { // the client may have taken long to send the body
		return err
	}
	m.User = c.User()
	c.produce.given = m
	return c.prepare()
}

// prepare validates the given message against the current incarnation of its topic.
func (c *Call) prepare() error {
	m := c.produce.given
	if err := c.b.rejectDelayChild(m.Topic); err != nil {
		return err
	}
	if c.b.mayTakeLong(&m) {
		c.client.Detach()
	}
	t, err := c.b.topicForProduce(m.Topic, needsTracked(m))
	if err != nil {
		return err
	}

	if len(m.Payload) > 0 { // the engine rejects empty payloads
		if err := c.TakeCPU(len(m.Payload)); err != nil {
			return err
		}
		if err := c.checkSchema(t.Name, m.Payload); err != nil {
			return err
		}
		c.cpu.Release()
	}
	if err := c.b.assignID(&t, &m); err != nil {
		return err
	}
	m.Incarnation = t.ID
	c.produce.prepared = m
	return nil
}

// FinishProduce is the second half of [Call.Produce]. It stores the message unless StoreGroup has,
// and starts over if the topic was replaced after the validation.
func (c *Call) FinishProduce() (id string, err error) {
	p := &c.produce
	err = p.err
	if !p.grouped {
		err = c.b.queue.Produce(p.prepared)
	}
	for errors.Is(err, engine.ErrTopicChanged) {
		c.client.Detach()
		if err := c.prepare(); err != nil {
			return "", err
		}
		err = c.b.queue.Produce(p.prepared)
	}
	if err != nil {
		return "", err
	}
	return p.prepared.ID, nil
}

// group holds the arguments of a call of ProduceEach.
type group struct {
	messages []engine.Message
	errs     []error
}

var groups = sync.Pool{New: func() any { return new(group) }}

// StoreGroup stores the prepared messages of n calls with one append. call returns the i-th of
// them. Each call learns its own result from [Call.FinishProduce].
func (b *Broker) StoreGroup(n int, call func(i int) *Call) {
	g := groups.Get().(*group)
	defer groups.Put(g)
	g.messages = g.messages[:0]
	g.errs = g.errs[:0]
	for i := range n {
		g.messages = append(g.messages, call(i).produce.prepared)
		g.errs = append(g.errs, nil)
	}

	b.queue.ProduceEach(g.messages, g.errs)
	for i, err := range g.errs {
		p := &call(i).produce
		p.grouped = true
		p.err = err
	}
	clear(g.messages) // drop the references to keys and payloads
}

// ProduceBatch stores all messages or none, and returns once they have been fsynced. In a tracked
// topic it fills in the missing IDs. bodySize is the size of the request body that the payloads
// point into, for which the front has reserved memory.
func (c *Call) ProduceBatch(topic string, messages []engine.Message, bodySize int) error {
	c.client.Detach()
	if err := c.AdmitProduce(topic, 0); err != nil {
		return err
	}
	if err := c.enter(c.b.limits.Produces, len(messages)); err != nil {
		return err
	}
	if err := c.checkRevoked(); err != nil {
		return err
	}
	if size := attributeBytes(messages); size > 0 { // unlike the payloads, they do not alias the body
		c.cpu.Release()
		if err := c.ReserveMemory(int64(bodySize) + size); err != nil {
			return err
		}
		if err := c.TakeCPU(bodySize); err != nil {
			return err
		}
	}
	if err := c.b.rejectDelayChild(topic); err != nil {
		return err
	}

	for {
		assigned, err := c.prepareBatch(topic, messages)
		if err != nil {
			return err
		}
		c.cpu.Release()
		err = c.b.queue.ProduceBatch(topic, messages)
		if !errors.Is(err, engine.ErrTopicChanged) {
			return err
		}
		// The new incarnation may be plain, and would reject these IDs as the client's.
		for _, i := range assigned {
			messages[i].ID = ""
		}
	}
}

// prepareBatch validates messages against the current incarnation of their topic. It returns the
// indexes of the messages to which it gave an ID.
func (c *Call) prepareBatch(topic string, messages []engine.Message) (assigned []int, err error) {
	t, err := c.b.topicForProduce(topic, slices.ContainsFunc(messages, needsTracked))
	if err != nil {
		return nil, err
	}
	for i := range messages {
		m := &messages[i]
		m.User = c.User()
		m.Incarnation = t.ID
		if err := c.checkSchema(t.Name, m.Payload); err != nil {
			return nil, AtMessage(i, err)
		}
		if m.Partition.Index() >= t.Partitions {
			return nil, AtMessage(i, Errorf(CodeInvalidArgument,
				"partition %d is out of range: topic %s has partitions 0 to %d",
				m.Partition.Index(), t.Name, t.Partitions-1))
		}
	}
	for i := range messages {
		if t.Tracked && messages[i].ID == "" {
			assigned = append(assigned, i)
		}
		if err := c.b.assignID(&t, &messages[i]); err != nil {
			return nil, AtMessage(i, err)
		}
	}
	return assigned, nil
}

// AtMessage prefixes the text of err with the index of a message in its batch. The prefix must not
// change: remote children in other clusters parse it to find the record that was rejected.
func AtMessage(i int, err error) error { return fmt.Errorf("message %d: %w", i, err) }

// attributeBytes estimates the memory that the IDs and headers of messages take.
func attributeBytes(messages []engine.Message) (size int64) {
	const perHeader = 64
	for i := range messages {
		size += int64(len(messages[i].ID))
		for name, value := range messages[i].Headers {
			size += int64(perHeader + len(name) + len(value))
		}
	}
	return size
}

// rejectDelayChild rejects a direct produce to a delay child, which would bypass the delay.
func (b *Broker) rejectDelayChild(topic string) error {
	state := b.state()
	parent := state.Parent(topic)
	if parent == "" {
		return nil
	}
	if link, _ := state.Link(parent, topic); link.DelayMs == 0 {
		return nil
	}
	b.countProduceRefused(topic, "delayed_child")
	return Errorf(CodeConflict, "%s is a delay child; produce to %s", topic, parent)
}

// needsTracked reports whether a client's message has anything that a plain topic cannot store.
func needsTracked(m engine.Message) bool { return m.ID != "" || len(m.Headers) > 0 || m.Delay != 0 }

// mayTakeLong reports whether a message needs a schema check, or a topic or setting for which this
// node must first ask the leader.
func (b *Broker) mayTakeLong(m *engine.Message) bool {
	state := b.state()
	t, exists := state.Topic(m.Topic)
	schema, _ := state.LatestSchema(m.Topic)
	lacksTracking := !t.Tracked && needsTracked(*m)
	return !exists || lacksTracking || schema.Version > 0
}

// topicForProduce returns the topic of a produce. If the topic must be tracked and seems not to be,
// it first asks whether this node has missed a change.
func (b *Broker) topicForProduce(name string, mustBeTracked bool) (metastore.Topic, error) {
	t, err := b.queue.Topic(name)
	if err != nil || t.Tracked || !mustBeTracked {
		return t, err
	}
	if err := b.queue.CatchUp(); err != nil {
		return t, err
	}
	return b.queue.Topic(name)
}

// assignID gives a message for a tracked topic an ID, if it has none, so that the response can name
// it. It rejects a message that needs a tracked topic if t is plain.
func (b *Broker) assignID(t *metastore.Topic, m *engine.Message) error {
	switch {
	case !t.Tracked && needsTracked(*m):
		return fmt.Errorf("%w: a message ID, header or delay needs it; set tracked on topic %s",
			engine.ErrNotTracked, t.Name)
	case t.Tracked && m.ID == "":
		m.ID = b.queue.NewMessageID()
		m.NoDedup = true // no client can repeat this ID
	}
	return nil
}
