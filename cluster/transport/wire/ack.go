package wire

import (
	"time"

	"narad/internal/base"
)

// Operations on leases.
var (
	OpAck      = newOp(10, "ack")        // Lease → nothing
	OpExtend   = newOp(11, "extend_ack") // Lease → nothing
	OpNack     = newOp(12, "nack")       // Lease → nothing
	OpAckBatch = newOp(13, "ack_batch")  // AckBatch → AckResults
	OpApply    = newOp(14, "apply")      // Ack → nothing; only in a tracked topic, or for a release
	OpFail     = newOp(15, "fail")       // Ack → nothing; OpApply with an error text
)

// MaxAcks is the largest number of records in an [AckBatch].
const MaxAcks = 100

// Lease identifies a lease at its partition's owner. It has no epoch, because a lease survives a
// cancelled move.
type Lease struct {
	Topic     string
	Partition int32
	Offset    base.Offset
	Nonce     base.Nonce
}

// Fields implements [Message].
func (m *Lease) Fields(c *Codec) {
	String(c, &m.Topic)
	Int(c, &m.Partition)
	Int(c, &m.Offset)
	Int(c, &m.Nonce)
}

// Ack is an operation on a lease.
type Ack struct {
	Op    Op // OpAck, OpExtend, OpNack, OpApply or OpFail
	Lease Lease
	// The rest is an engine.Action. OpFail has all of it, and OpApply all but Error.
	Action uint8
	For    time.Duration
	Error  string
}

// Fields implements [Message]. It omits Op, which travels in the frame or in the batch, so the
// decoder must know it.
func (m *Ack) Fields(c *Codec) {
	m.Lease.Fields(c)
	if m.Op == OpApply || m.Op == OpFail {
		Int(c, &m.Action)
		Int(c, &m.For)
	}
	if m.Op == OpFail {
		String(c, &m.Error)
	}
}

// AckBatch holds operations that the owner applies in order.
type AckBatch struct{ Acks []Ack }

// Fields implements [Message].
func (m *AckBatch) Fields(c *Codec) {
	List(c, &m.Acks, MaxAcks, func(c *Codec, a *Ack) {
		Int(c, &a.Op)
		c.Check(isLeaseOp(a.Op))
		a.Fields(c)
	})
}

func isLeaseOp(op Op) bool {
	return op == OpAck || op == OpExtend || op == OpNack || op == OpApply || op == OpFail
}

// AckResults has one result per record in a batch. Success is status OK.
type AckResults struct{ Results []Error }

// Fields implements [Message].
func (m *AckResults) Fields(c *Codec) {
	List(c, &m.Results, MaxAcks, func(c *Codec, r *Error) {
		Int(c, &r.Status)
		String(c, &r.Text)
	})
}
