package check

import (
	"fmt"
	"slices"
	"time"

	"narad/engine/event"
	"narad/env"
	"narad/sim/model"
)

// receipt describes the newest 202 of a message.
type receipt struct {
	event.Accepted
	node *Node
	sure bool  // the node was sure during the whole produce
	owed *life // the incarnation that must get the message
}

// Sending is a produce that has reached a node.
type Sending struct {
	node      *Node
	at        env.Instant
	announced *life
}

// Sending records the beginning of a produce, from within the process.
func (n *Node) Sending(topic string) Sending {
	return Sending{n, n.World.Now(), n.cluster.name(topic).announced}
}

// Accepted records the 202 of a produce, at its instant and before [Node.AcceptedAs]. A sure node
// takes no message for a topic whose end was answered. An unsure one owes it to the successor.
func (s Sending) Accepted(ids []int, sure bool) {
	n := s.node
	for i, v := range n.accepted[len(n.accepted)-len(ids):] {
		owed := n.cluster.lives[topicKey{v.Key.Topic, v.Incarnation}]
		if sure && owed.outdated < s.at {
			n.fail(model.Violate("INV-02", "a sure node accepted message %d for an incarnation whose end was answered at %v", ids[i], time.Duration(owed.outdated)))
		}
		if s.announced != nil && s.announced.born > owed.born {
			owed = s.announced
		}
		n.Messages.list[ids[i]].receipt = &receipt{v, n, sure, owed}
	}
}

// IsStored reports whether some partition of the cluster has stored a message.
func (m *Messages) IsStored(id int) bool { return len(m.list[id].stored) > 0 }

// lost describes the first accepted message that is neither acked nor excused (INV-02, FAIL-18).
func (c *Nodes) lost() string {
	for id := range c.Messages.list {
		e := &c.Messages.list[id]
		if e.receipt != nil && !e.done() && !e.excused() {
			return fmt.Sprintf("message %d of %s got a 202 as record %d of %s and was never acked; it is stored at %v",
				id, e.topic, e.receipt.Seq, e.receipt.node.name, e.stored)
		}
	}
	return ""
}

// done reports whether a client has sent an ack, and an owner has taken one.
func (e *message) done() bool {
	return (e.acked || e.ackUnknown) && slices.ContainsFunc(e.stored, func(k *Copy) bool { return k.Acked })
}

// excused reports whether the message went with its topic, or with a destroyed volume.
func (e *message) excused() bool {
	r := e.receipt
	return r.owed.gone || r.node.destroyed && len(e.stored) == 0 ||
		slices.ContainsFunc(e.stored, func(k *Copy) bool { return k.Node.destroyed })
}
