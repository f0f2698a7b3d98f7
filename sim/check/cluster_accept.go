package check

import (
	"slices"
	"time"

	"narad/engine/event"
	"narad/env"
	"narad/internal/metastore"
	"narad/sim/model"
)

// This file notes for which incarnation of its topic each message was accepted.
//
// A node without a valid membership lease may not know that a topic was purged, or deleted and
// created again. A message that it accepts is provisional: if the incarnation turns out to have
// ended, the message must go to the successor.

// acceptance describes the latest 202 for a message.
type acceptance struct {
	event.Accepted
	node *Node
	sure bool              // the node's membership lease was valid throughout the produce
	owed *topicIncarnation // the incarnation that must get the message
}

// Sending is a produce that has reached a node.
type Sending struct {
	node      *Node
	at        env.Instant
	announced *topicIncarnation // the newest incarnation that a client had been told of by then
}

// Sending records the start of a produce. Call it from the node's process.
func (n *Node) Sending(topic string) Sending {
	return Sending{n, n.World.Now(), n.cluster.name(topic).announced}
}

// Accepted records a 202. Call it at the instant of the response, before [Node.AcceptedAs].
//
// sure means that the node's membership lease was valid. The node must then not accept a message
// for an incarnation whose removal had already been confirmed to a client. Otherwise the message is
// provisional, and is owed to the newest incarnation that a client had been told of.
func (s Sending) Accepted(ids []int, sure bool) {
	n := s.node
	for i, v := range n.accepted[len(n.accepted)-len(ids):] {
		owed := n.cluster.incarnations[topicKey{v.Key.Topic, v.Incarnation}]
		if sure && owed.outdated < s.at {
			n.fail(model.Violate("INV-02",
				"message %d was accepted under a valid membership lease for an incarnation whose removal was acknowledged at %v",
				model.MessageID(ids[i]), time.Duration(owed.outdated)))
		}
		if s.announced != nil && s.announced.createdIn > owed.createdIn {
			owed = s.announced
		}
		n.Messages.list[ids[i]].acceptance = &acceptance{v, n, sure, owed}
	}
}

// IsStored reports whether some partition of the cluster has stored a message.
func (m *Messages) IsStored(id int) bool { return len(m.list[id].stored) > 0 }

// AcceptedBefore reports whether a message got its only 202 before the given time, for this
// incarnation of its topic, and has neither been lost nor removed since.
func (c *Nodes) AcceptedBefore(id int, t metastore.Topic, at env.Instant) bool {
	e := &c.Messages.list[id]
	r := e.acceptance
	if r == nil || !r.sure || r.Incarnation != t.ID || r.owed.gone || r.node.destroyed {
		return false
	}
	removed := func(k *Copy) bool { return !c.Exists(k) }
	return e.attempts == 1 && e.open == 0 && e.responded < int64(at) &&
		!slices.ContainsFunc(e.stored, removed)
}
