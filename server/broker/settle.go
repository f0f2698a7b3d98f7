package broker

import (
	"errors"
	"time"

	"narad/engine"
	"narad/engine/private"
	"narad/inflight"
	"narad/server/broker/auth"
)

// Settle acks, extends, nacks or releases a lease, at the owner of its partition.
func (c *Call) Settle(topic string, h inflight.Handle, action private.Action) error {
	if err := c.authorizeSettle(topic); err != nil {
		return err
	}
	if !c.b.owns(topic, h.Partition) {
		c.client.Detach()
	}
	if err := c.takeForwardSlots(1); err != nil {
		return err
	}
	err := ackError(c.b.queue.ApplyFor((*ackSender)(c), topic, h, action))
	if isClientFault(err) {
		c.paceFailure(staleAckCost)
	}
	return err
}

// authorizeSettle checks that the user may consume from a topic now. The front may have authorized
// the call before it read the handles, and the client may have taken long to send them.
func (c *Call) authorizeSettle(topic string) error {
	if err := c.Authorize(auth.Consume, topic); err != nil {
		return err
	}
	return c.checkRevoked()
}

// Lease is one item of [Call.SettleBatch].
type Lease struct {
	Handle inflight.Handle
	// Err is the item's result. A front sets it beforehand for a handle that it could not parse.
	// The item is then skipped, but counts towards the limits like any other.
	Err error
}

// SettleBatch is like [Call.Settle] for each lease (API-16). If it returns an error, it has applied
// nothing. Otherwise the results are in leases.
func (c *Call) SettleBatch(topic string, leases []Lease, action private.Action) error {
	if err := c.authorizeSettle(topic); err != nil {
		return err
	}
	if c.b.clustered {
		c.client.Detach()
	}
	t, err := c.b.queue.Topic(topic)
	if err != nil {
		return err
	}
	if t.DurableLeases {
		c.client.Detach() // it may wait for a save
	}
	if err := c.b.queue.CheckAction(topic, action); err != nil {
		return ackError(err)
	}
	if err := c.takeForwardSlots(len(leases)); err != nil {
		return err
	}

	handles := make([]inflight.Handle, 0, len(leases))
	for _, l := range leases {
		if l.Err == nil {
			handles = append(handles, l.Handle)
		}
	}
	results := c.b.queue.ApplyBatch(topic, handles, action)
	stale := 0
	for i := range leases {
		l := &leases[i]
		if l.Err == nil {
			l.Err = ackError(results[0])
			results = results[1:]
		}
		if isClientFault(l.Err) {
			stale++
		}
	}
	c.paceStale(stale, len(leases))
	return nil
}

// paceStale holds back a batch of mostly stale handles. Made-up handles cost the client nothing,
// but each may be forwarded to another node.
func (c *Call) paceStale(stale, total int) {
	if stale > total/2 {
		c.paceFailure(time.Duration(stale) * staleAckCost)
	}
}

// owns reports whether this node can settle a partition's leases without asking another.
func (b *Broker) owns(topic string, partition int32) bool {
	if !b.clustered {
		return true
	}
	return b.state().Placement(topic).Serves(b.queue.ID(), partition)
}

// ackSender is a call as the sender of an ack that may wait for another node or the disk.
type ackSender Call

// OnLeave implements cluster.Client.
func (c *ackSender) OnLeave(fn func()) (stop func() bool) {
	return c.b.Env().OnDone(c.client.Context(), fn)
}

// Detach implements cluster.Client.
func (c *ackSender) Detach() { c.client.Detach() }

var (
	errAckUnknown = Errorf(CodeOwnerSilent,
		"the partition owner did not answer; the ack may have been applied; retry")
	errAckNotApplied = Errorf(CodeAckNotApplied,
		"the ack did not reach the partition owner and was not applied; retry")
)

// ackError is like ownerError, but says what became of the ack.
func ackError(err error) error {
	err = ownerError(err)
	switch {
	case err == errOwnerSilent:
		return errAckUnknown
	case errors.Is(err, engine.ErrUnavailable):
		return errAckNotApplied
	}
	return err
}
