package check

import (
	"slices"

	"narad/engine/event"
	"narad/env"
	"narad/internal/metastore"
)

// This file notes for which incarnation of its topic each message was accepted.
//
// A node without a valid membership lease may not know that a topic was purged, or deleted and
// created again. A message that it accepts is provisional: if the incarnation turns out to have
// ended, the message goes to the successor.

// acceptance describes the latest 202 for a message.
type acceptance struct {
	event.Accepted
	node *Node
	sure bool // the node's membership lease was valid throughout the produce
}

// AcceptedBy records a 202 of a cluster's member. Call it at the instant of the response, before
// [Node.AcceptedAs].
func (n *Node) AcceptedBy(ids []int, sure bool) {
	for i, v := range n.accepted[len(n.accepted)-len(ids):] {
		n.Messages.list[ids[i]].acceptance = &acceptance{v, n, sure}
	}
}

// IsStored reports whether some partition of the cluster has stored a message.
func (m *Messages) IsStored(id int) bool { return len(m.list[id].stored) > 0 }

// AcceptedBefore reports whether a message got its only 202 before the given time, for this
// incarnation of its topic, and has neither been lost nor removed since.
func (c *Nodes) AcceptedBefore(id int, t metastore.Topic, at env.Instant) bool {
	e := &c.Messages.list[id]
	r := e.acceptance
	if r == nil || !r.sure || r.Incarnation != t.ID || r.node.isGone(topicKey{t.Name, t.ID}) || r.node.destroyed {
		return false
	}
	removed := func(k *Copy) bool { return !c.Exists(k) }
	return e.attempts == 1 && e.open == 0 && e.responded < int64(at) &&
		!slices.ContainsFunc(e.stored, removed)
}
