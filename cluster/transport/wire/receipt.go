package wire

import (
	"time"

	"narad/internal/base"
)

// Operations on topics with durable leases.
var (
	OpReceipts  = newOp(16, "receipts")  // Receipts → AckResults
	OpCount     = newOp(17, "count")     // Count → Counts
	OpOriginals = newOp(18, "originals") // FindOriginals → Originals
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
	// LiveOnly applies to all items; see private.ReceiptAction. One that it refuses gets Conflict.
	LiveOnly bool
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
	if c.More(m.LiveOnly) {
		Bool(c, &m.LiveOnly)
	}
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

// FindOriginals asks a partition's owner which messages stand for some deduplication IDs.
type FindOriginals struct {
	Topic       string
	Incarnation base.Incarnation
	Partition   int32
	DedupIDs    []string
}

// Fields implements [Message].
func (m *FindOriginals) Fields(c *Codec) {
	String(c, &m.Topic)
	String(c, &m.Incarnation)
	Int(c, &m.Partition)
	List(c, &m.DedupIDs, MaxCommitRecords, String)
}

// Original is a private.Placed.
type Original struct {
	ID     string
	Offset base.Offset
}

// Originals has one item for each ID of a [FindOriginals].
type Originals struct{ Items []Original }

// Fields implements [Message].
func (m *Originals) Fields(c *Codec) {
	List(c, &m.Items, MaxCommitRecords, func(c *Codec, o *Original) {
		String(c, &o.ID)
		Int(c, &o.Offset)
	})
}
