package check

import (
	"cmp"
	"slices"

	"narad/engine"
	"narad/engine/event"
	"narad/env"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/sim/model"
)

// This file checks that a topic which an operator has paused delivers nothing (PAU-01, PAU-02).
//
// The promise begins when the pause returns, and ends with a resume. In a cluster, the response
// names the nodes that have not confirmed the pause, and those may go on delivering.

// Pauses checks the pauses of a single node's topics, or of a cluster's.
type Pauses struct {
	Messages *Messages
	// Metadata returns the latest committed metadata. A resume whose response was lost may commit
	// after a later pause, and ends its promise.
	Metadata func() *metastore.State

	promises map[string]pausePromise // by topic
	checked  Counts
}

// pausePromise is what the response to a pause has promised: until a resume is sent, only the
// nodes that it names as unconfirmed may lease from this incarnation.
type pausePromise struct {
	id          base.Incarnation
	since       int64 // true time
	unconfirmed []string
}

// Paused records the response to a pause. Call it at the instant the call returns.
func (c *Pauses) Paused(t metastore.Topic, unconfirmed []string) {
	if c.promises == nil {
		c.promises = map[string]pausePromise{}
	}
	c.promises[t.Name] = pausePromise{t.ID, c.Messages.now(), unconfirmed}
}

// Resuming records that an operator is about to send a resume.
func (c *Pauses) Resuming(topic string) { delete(c.promises, topic) }

// binding returns the pause of a topic that the node must keep, if there is one. c may be nil.
func (c *Pauses) binding(node, topic string) (p pausePromise, found bool) {
	if c == nil {
		return p, false
	}
	if p, found = c.promises[topic]; !found {
		return p, false
	}
	c.checked[pauseCheck]++
	t, _ := c.Metadata().Topic(topic)
	return p, t.ID == p.id && t.DeliveryPaused && !slices.Contains(p.unconfirmed, node)
}

// leased checks a new lease of a node whose checker sees each one.
func (c *Pauses) leased(node string, v event.Leased) error {
	if p, found := c.binding(node, v.Key.Topic); found && p.id == v.Incarnation {
		return model.Violate("PAU-01", "offset %d was leased after its topic's pause had returned",
			model.Offset(v.Lease.Offset))
	}
	return nil
}

// Consumed checks a node's response to a consume, if nobody sees the leases themselves. A lease is
// granted after its consume was sent, and after its message was produced. If either happened after
// the pause returned, so did the lease.
func (c *Pauses) Consumed(node string, asked env.Instant, got []*engine.Delivery) error {
	for _, d := range got {
		lessor := cmp.Or(d.Peer, node)
		p, found := c.binding(lessor, d.Topic)
		// An owner that has not heard of a purge may still serve the old incarnation.
		if !found || d.Durable != nil && d.Durable.Receipt.Incarnation != p.id {
			continue
		}
		id, err := MessageID(d.Payload)
		if err == nil && max(int64(asked), c.Messages.list[id].first) > p.since {
			return model.Violate("PAU-02", "%s has leased message %d after it confirmed the pause of %s",
				model.Node(lessor), model.MessageID(id), d.Topic)
		}
	}
	return nil
}

// Checks returns how often the checks have run.
func (c *Pauses) Checks() Counts { return c.checked }
