package broker

import (
	"errors"

	"narad/engine"
	"narad/inflight"
)

// TopicLease is one ack of [Call.AckAtOnce].
type TopicLease struct {
	Topic string
	Lease
}

var errAckAlone = Errorf(CodePreconditionFailed,
	"this ack cannot share a request with other topics; send it to its topic's own route")

// AckAtOnce acks leases of any topics, and sets their results. It refuses each ack that would wait
// for another node or for the disk, since the acks of other topics would wait too (API-19).
func (c *Call) AckAtOnce(leases []TopicLease) {
	if c.b.clustered {
		c.client.Detach()
	}
	stale := 0
	for rest := leases; len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n].Topic == rest[0].Topic {
			n++
		}
		c.ackTopicAtOnce(rest[0].Topic, rest[:n])
		rest = rest[n:]
	}
	for _, l := range leases {
		if isClientFault(l.Err) && !errors.Is(l.Err, errAckAlone) {
			stale++
		}
	}
	c.paceStale(stale, len(leases))
}

func (c *Call) ackTopicAtOnce(topic string, leases []TopicLease) {
	refusal := c.authorizeSettle(topic)
	if t, exists := c.b.state().Topic(topic); refusal == nil && (!exists || t.DurableLeases) {
		refusal = errAckAlone
	}

	var local []*TopicLease
	var handles []inflight.Handle
	for i := range leases {
		switch l := &leases[i]; {
		case l.Err != nil:
		case refusal != nil:
			l.Err = refusal
		case !c.b.owns(topic, l.Handle.Partition):
			l.Err = errAckAlone
		default:
			local, handles = append(local, l), append(handles, l.Handle)
		}
	}
	if len(handles) == 0 {
		return
	}
	for i, err := range c.b.queue.TryAckBatch(topic, handles) {
		if c.b.clustered && errors.Is(err, engine.ErrUnavailable) {
			err = errAckAlone // there it waits for the partition's next owner
		}
		local[i].Err = ackError(err)
	}
}
