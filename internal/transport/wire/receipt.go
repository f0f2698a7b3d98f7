package wire

import (
	"time"

	"narad/internal/base"
)

// Operations on topics with durable leases.
var (
	OpReceipts = newOp(16, "receipts") // Receipts → AckResults
	OpCount    = newOp(17, "count")    // Count → Counts
)

// Receipt deletes or hides the message that an engine.Receipt names.
type Receipt struct {
	Incarnation base.Incarnation
	Partition   int32
	Offset      base.Offset
	Sum         uint64
	Nonce       base.Nonce
	Delete      bool
	Visibility  time.Duration
}

// Receipts holds operations that the owner applies in order.
type Receipts struct {
	Topic string
	Items []Receipt
}

// Fields implements [Message].
func (m *Receipts) Fields(c *Codec) {
	String(c, &m.Topic)
	List(c, &m.Items, MaxAcks, func(c *Codec, r *Receipt) {
		String(c, &r.Incarnation)
		Int(c, &r.Partition)
		Int(c, &r.Offset)
		Int(c, &r.Sum)
		Int(c, &r.Nonce)
		Bool(c, &r.Delete)
		Int(c, &r.Visibility)
	})
}

// Count asks a node for the open messages of a topic in its partitions.
type Count struct{ Topic string }

// Fields implements [Message].
func (m *Count) Fields(c *Codec) { String(c, &m.Topic) }

// Counts is an engine.Counts.
type Counts struct{ Visible, NotVisible, Delayed int64 }

// Fields implements [Message].
func (m *Counts) Fields(c *Codec) {
	Int(c, &m.Visible)
	Int(c, &m.NotVisible)
	Int(c, &m.Delayed)
}
