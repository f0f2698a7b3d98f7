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
// names the nodes that have not confirmed the pause, and those may go on delivering. For a topic
// with one copy, the checker sees every new lease. For a replicated topic it sees only the
// responses to consumes, and has to infer when their leases were granted.

// pausePromise is what the response to a pause has promised: until a resume is sent, only the
// nodes that it names as unconfirmed may lease from this incarnation.
type pausePromise struct {
	id          base.Incarnation
	unconfirmed []string
}

// promises returns the pauses that bind this node, by topic name.
func (n *Node) promises() map[string]pausePromise {
	all := &n.pausePromises
	if n.cluster != nil {
		all = &n.cluster.pausePromises
	}
	if *all == nil {
		*all = map[string]pausePromise{}
	}
	return *all
}

// DeliveryPaused records the response to a pause. Call it from the node's process at the instant
// the call returns.
func (n *Node) DeliveryPaused(t metastore.Topic, unconfirmed []string) {
	n.promises()[t.Name] = pausePromise{t.ID, unconfirmed}
	n.Goal("a topic was paused")
}

// Resuming records that an operator is about to send a resume.
func (n *Node) Resuming(name string) { delete(n.promises(), name) }

// checkNotPaused checks a new lease against the pauses that have returned (PAU-01, PAU-02).
func (n *Node) checkNotPaused(p *partition, v event.Leased) error {
	promise, paused := n.promises()[v.Key.Topic]
	if !paused || promise.id != p.topic.ID {
		return nil
	}
	unconfirmed := slices.Contains(promise.unconfirmed, n.name)
	if n.Waive(DeliveryWhilePaused, reportedUnconfirmed.If(unconfirmed)) {
		return nil
	}
	return model.Violate("PAU-01", "offset %d was leased after its topic's pause had returned",
		model.Offset(v.Lease.Offset))
}

// delivers reports whether the partition must offer its messages. It follows the settings that the
// node has announced, so the checks on waiters apply again from the moment of a resume (PAU-03).
func (n *Node) delivers(p *partition) bool {
	return n.serves(p) && !n.topicOf(p).DeliveryPaused && n.now() >= n.pacedUntil(p)
}

// replicaPause is a pausePromise for a topic whose leases the checker cannot see.
type replicaPause struct {
	topic       string
	since       env.Instant
	unconfirmed []string
}

// Paused records the response to a pause, at the instant the call returns.
func (c *Replicas) Paused(topic string, unconfirmed []string) {
	c.pause = &replicaPause{topic, c.Now(), unconfirmed}
}

// Committed follows the metastore, in which a resume ends the promise of a pause.
func (c *Replicas) Committed(s *metastore.State) {
	if c.pause == nil {
		return
	}
	if t, _ := s.Topic(c.pause.topic); !t.DeliveryPaused {
		c.pause = nil
	}
}

// Consumed checks a node's response to a consume against the pause (PAU-02). A lease is granted
// after its consume was sent, and after its message was produced. If either happened after the
// pause returned, so did the lease.
func (c *Replicas) Consumed(node, topic string, asked env.Instant, got []*engine.Delivery) error {
	p := c.pause
	if p == nil || p.topic != topic {
		return nil
	}
	c.checked[pauseCheck]++
	for _, d := range got {
		id, err := MessageID(d.Payload)
		if err != nil || id >= len(c.sent) {
			continue // Delivered reports it
		}
		lessor := cmp.Or(d.Peer, node)
		if max(asked, c.sent[id].at) > p.since && !slices.Contains(p.unconfirmed, lessor) {
			return model.Violate("PAU-02",
				"%s delivered message %d after a pause of %s had returned without naming it as unconfirmed",
				lessor, model.MessageID(id), topic)
		}
	}
	return nil
}

// Checks returns how often the checks have run.
func (c *Replicas) Checks() Counts { return c.checked }
