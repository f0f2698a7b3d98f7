package check

import (
	"fmt"
	"slices"
	"time"

	"narad/engine/event"
	"narad/env"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/sim/model"
)

// This file checks that a cluster loses no accepted message (INV-02).
//
// Each 202 obliges one incarnation of the topic to deliver the message. The drain waits until every
// such message is acked, or its loss has one of the causes in lossCause. If a message stays
// missing, the drain times out and reports the text from Nodes.lost.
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

// lost describes the first accepted message that is neither acked nor waived (INV-02, FAIL-18).
func (c *Nodes) lost() string {
	c.Messages.checked[lossCheck] = 0 // the drain polls
	for id := range c.Messages.list {
		e := &c.Messages.list[id]
		if e.acceptance != nil {
			c.Messages.checked[lossCheck]++
		}
		if e.acceptance != nil && !e.done() && c.lossCause(e) == "" {
			return fmt.Sprintf("message %d of %s got a 202 as record %d of %s but was never acked; it is stored at %v",
				id, e.topic, e.acceptance.Seq, e.acceptance.node.name, e.stored)
		}
	}
	return ""
}

// done reports whether a client has sent an ack and an owner has accepted one.
func (e *message) done() bool {
	sent := e.acked || e.ackUnknown
	return sent && slices.ContainsFunc(e.stored, func(k *Copy) bool { return k.Acked })
}

// lossCause returns why an accepted message may remain undelivered, or "".
func (c *Nodes) lossCause(e *message) Cause {
	r := e.acceptance
	switch id := r.owed.topic.ID; {
	case r.owed.gone:
		return topicRemoved
	case lostWithVolume(r.node, r.Seq, copiesIn(id, e.stored)):
		return volumeDestroyed
	case slices.ContainsFunc(copiesIn(id, e.stored), c.Expired):
		return retentionEnded
	}
	return e.hopCause()
}

// copiesIn returns a message's copies in the incarnation that it is owed to. A copy in an earlier
// incarnation does not keep the promise of the 202, so the loss of that copy explains nothing.
func copiesIn(owed base.Incarnation, copies []*Copy) []*Copy {
	return slices.DeleteFunc(slices.Clone(copies), func(k *Copy) bool { return k.Incarnation != owed })
}

// lostWithVolume reports whether a message was on a destroyed volume: as one of its copies or, if
// it has none, as record seq of the node that accepted it.
func lostWithVolume(sender *Node, seq uint64, copies []*Copy) bool {
	if len(copies) == 0 {
		return sender.destroyed && sender.retains(seq)
	}
	return slices.ContainsFunc(copies, func(k *Copy) bool { return k.Node.destroyed })
}

// retains reports whether a restart could still dispatch a record from the WAL or a spill log.
func (n *Node) retains(seq uint64) bool {
	_, spilled := n.spill.left[seq]
	return spilled || seq >= n.log.synced
}

// CountLosses counts the waivers for undelivered messages. Call it once, after the last drain.
func (c *Nodes) CountLosses() {
	for id := range c.Messages.list {
		if e := &c.Messages.list[id]; e.acceptance != nil && !e.done() {
			c.Waive(LostMessage, c.lossCause(e))
		}
	}
}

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
