package check

import (
	"slices"

	"narad/engine/event"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/sim/model"
)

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
	if !paused || promise.id != p.topic.ID || slices.Contains(promise.unconfirmed, n.name) {
		return nil
	}
	return model.Violate("PAU-01", "offset %d was leased after its topic's pause had returned",
		v.Lease.Offset)
}

// delivers reports whether the partition must offer its messages. It follows the settings that the
// node has announced, so the checks on waiters apply again from the moment of a resume (PAU-03).
func (n *Node) delivers(p *partition) bool { return n.serves(p) && !n.topicOf(p).DeliveryPaused }
