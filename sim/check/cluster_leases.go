package check

import (
	"errors"
	"slices"
	"time"

	"narad/cluster"
	"narad/engine"
	"narad/env"
	"narad/inflight"
	"narad/internal/base"
	"narad/sim/model"
)

// This file follows each lease from the owner that grants it to the node that returns it to a
// client, which may be another one.
//
// The checks of each node need that to tell a client's nack from a lease that a node gives back.
// The file also checks replays (INV-01), and the size of the batches of forwarded acks (INV-27).

// grant is a lease granted by an owner.
type grant struct {
	node     *Node
	run      int
	p        *partition
	returned bool // returned by a consume on any node
	back     bool // released by a node rather than a client
}

// granted registers a new lease.
func (c *Nodes) granted(n *Node, p *partition, l inflight.Lease) {
	c.leases[l.Nonce] = &grant{node: n, run: n.run, p: p}
}

// givenBack reports whether a lease was released by a node, and if so records that. The owner sees
// the same nack from a node as from a client, but no client can send one before a consume has
// returned the lease.
func (c *Nodes) givenBack(nonce base.Nonce) bool {
	g := c.leases[nonce]
	if g == nil || g.returned {
		return false
	}
	if g.p.givenBackAt == c.now() {
		c.Goal("S-38")
	}
	g.back = true
	g.p.givenBackAt = c.now()
	return true
}

// Returned records a consume's response. Call it from the process that received the request.
func (c *Nodes) Returned(asked *Node, responses []*engine.Delivery) {
	for _, d := range responses {
		g := c.leases[d.Handle.Nonce]
		if g == nil || g.returned || g.back {
			asked.fail(model.Violate("INV-18",
				"a consume returned nonce %d, which is not an undelivered lease", d.Handle.Nonce))
			return
		}
		g.returned = true
		if g.node != asked {
			asked.Goal("a message was consumed through a non-owner")
		}
	}
}

// Replayed checks the response to a replay that was sent at the true time asked. It must be the
// record at its offset. It must not come from an incarnation whose delete or purge had already been
// confirmed to a client when the replay was sent (INV-01).
func (c *Nodes) Replayed(id int, d *engine.Delivery, asked env.Instant) error {
	source := c.replayedFrom(&c.Messages.list[id], d)
	switch {
	case source == nil:
		return c.notStored(id, d)
	case source.outdated >= asked:
		return nil
	case c.Waive(ReplayAfterRemoval, c.Cause(asked)): // the owner may not have heard of the removal
		return nil
	}
	return model.Violate("INV-01",
		"message %d was replayed at %v from a topic %s whose removal was acknowledged at %v",
		model.MessageID(id), time.Duration(asked), d.Topic, time.Duration(source.outdated))
}

// replayedFrom returns the newest incarnation that can have had a replayed record, or nil.
func (c *Nodes) replayedFrom(e *message, d *engine.Delivery) *topicIncarnation {
	// Until it has applied a purge, a node commits to the old incarnation, whose new records the
	// checker no longer reads.
	unread := len(e.stored) == 0 && e.acceptance != nil &&
		c.incarnations[topicKey{e.acceptance.Key.Topic, e.acceptance.Incarnation}].gone
	for _, l := range slices.Backward(c.name(d.Topic).incarnations) {
		has := func(k *Copy) bool { return k.Incarnation == l.topic.ID && k.matches(d) }
		if unread && l.gone || slices.ContainsFunc(e.stored, has) {
			return l
		}
	}
	return nil
}

// matches reports whether a delivery has k's place and commit time.
func (k *Copy) matches(d *engine.Delivery) bool {
	return k.Key.Partition == d.Partition && k.Offset == d.Offset &&
		k.Record.CommittedMs == d.Timestamp.UnixMilli()
}

func (c *Nodes) notStored(id int, d *engine.Delivery) error {
	return model.Violate("INV-01",
		"message %d was delivered as offset %d of %s/%d with timestamp %d, but is stored at %v",
		model.MessageID(id), model.Offset(d.Offset), d.Topic, d.Partition, d.Timestamp.UnixMilli(), c.Messages.list[id].stored)
}

// leaseOf returns the partition that granted a lease, or nil. alive reports whether the granting
// process is still running; in single-node mode clients track that themselves.
func (n *Node) leaseOf(topic string, h inflight.Handle) (p *partition, alive bool) {
	if n.cluster == nil {
		p = n.withNonce(engine.Key{Topic: topic, Partition: h.Partition}, int64(h.Nonce))
		return p, p != nil
	}
	if g := n.cluster.leases[h.Nonce]; g != nil {
		return g.p, g.run == g.node.run
	}
	return nil, false
}

// maxAckBatch bounds a batch of queued acks (FWD-05). One client's batch is forwarded whole.
const maxAckBatch = 64

// seeForwarding handles the events of forwarded acks (INV-27).
func (n *Node) seeForwarding(v any) {
	switch v := v.(type) {
	case cluster.AckBatchSent:
		if size := len(v.Results); size < 2 || size > max(maxAckBatch, n.cluster.ClientAcks) {
			n.fail(model.Violate("INV-27", "a batch of %d acks was sent to %s", size, v.Owner))
		}
		if slices.Contains(v.Results, nil) && errors.Is(errors.Join(v.Results...), engine.ErrLeaseGone) {
			n.Goal("S-35")
		}
	case cluster.AckGivenUp:
		n.Goal("S-36")
	}
}
