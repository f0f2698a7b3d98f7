package engine

import (
	"time"

	"narad/inflight"
	"narad/internal/record"
)

// NoWait, as [ConsumeRequest.Wait], makes a consume return [ErrEmpty] at once if no message is
// available.
const NoWait time.Duration = -1

// ConsumeRequest describes a consume. Only Topic is required.
type ConsumeRequest struct {
	Topic     string
	Partition PartitionSelector // default: all partitions
	// Wait limits how long to wait if no message is available. It is capped at [MaxWait]; see also
	// [NoWait]. Default: until the context ends.
	Wait time.Duration
	// Visibility is how long the lease lasts, from 1 ms to [MaxVisibility]. It needs a tracked
	// topic. Default: the topic's visibility timeout.
	Visibility time.Duration
}

// Delivery is a message leased to a consumer. The consumer owns Key and Payload unless
// [Options.SharedReads] is set.
type Delivery struct {
	Topic     string
	Partition int32
	Offset    int64
	Key       []byte
	Payload   []byte
	Timestamp time.Time       // when it was committed to its partition, in whole milliseconds
	Handle    inflight.Handle // identifies the lease

	// The fields below are set only in a tracked topic.

	ID         string
	Headers    map[string]string // nil if there are none
	Attributes []Attribute       // sorted by name; nil if there are none
	SentAt     time.Time         // when it was first produced, in whole milliseconds; zero if unknown
	// DeliveryCount is one more than the message's nacks and expired leases. A crash can lower it
	// by the failures within the ack window (see [Options.CommitInterval]). It is 0 in a replay.
	DeliveryCount int
	// Isolated marks the last delivery before the message is dead-lettered, in a topic that allows
	// at least two, if a consumer has let an earlier lease expire. It is alone in its batch,
	// so that another message cannot make it fail.
	Isolated   bool
	DeadLetter *DeadLetter // nil unless the message was dead-lettered into this topic
	// Durable is nil unless the topic has [TopicSpec.DurableLeases] and the message is leased.
	Durable *DurableLease

	deliveryInternals
}

// ReceiveCount returns DeliveryCount plus, for a dead letter, its failures in the topic that it
// came from.
func (d *Delivery) ReceiveCount() int {
	if d.DeadLetter == nil {
		return d.DeliveryCount
	}
	return d.DeliveryCount + d.DeadLetter.Failures
}

// Size returns the total length of the key, payload, headers and attributes, which is what counts
// towards [MaxConsumeBytes].
func (d *Delivery) Size() int {
	size := len(d.Key) + len(d.Payload) + record.AttributeBytes(d.Attributes)
	if d.Headers == nil {
		return size
	}
	for name, value := range d.Headers { // order-free: a sum
		size += len(name) + len(value)
	}
	return size
}

func (d *Delivery) lease() inflight.Lease {
	return inflight.Lease{Offset: d.Offset, Nonce: d.Handle.Nonce}
}
