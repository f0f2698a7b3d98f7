package wire

import (
	"slices"
	"time"

	"narad/internal/base"
	"narad/internal/record"
)

// Consume operations.
var (
	OpConsume  = newOp(30, "consume")        // Consume → Deliveries; never waits
	OpLongPoll = newOp(31, "long_poll")      // Consume → Deliveries
	OpReplay   = newOp(32, "replay")         // Replay → Replayed
	OpRegister = newOp(33, "token_register") // Register → Registered
	OpNotify   = newOp(34, "token_notify")   // Hold → Notified
	OpPass     = newOp(35, "token_pass")     // Hold → nothing

	OpConsumeOlder = newOp(36, "consume_older") // ConsumeOlder → OlderDeliveries; never waits
)

// List length limits.
const (
	MaxDeliveries = 100
	MaxTokens     = 4096
)

// Consume asks an owner for messages. The fields from Claim on are optional, in this order
// (CON-41).
type Consume struct {
	Topic     string
	Partition int32         // -1: any
	Wait      time.Duration // for OpLongPoll
	Claim     uint64        // the hold that this request ends; 0 in a plain probe
	Max       int32         // 0 means one message

	// Version is the sender's metastore version if the topic is tracked there, and otherwise 0.
	Version    uint64
	Visibility time.Duration // sent only with Version
	// NoIsolation is sent only with Version.
	NoIsolation bool
	Successors  bool // sent only with Version, for an ordered topic
}

// Fields implements [Message].
func (m *Consume) Fields(c *Codec) {
	String(c, &m.Topic)
	Int(c, &m.Partition)
	Int(c, &m.Wait)

	// An optional field is sent if it is set, or if any later one is.
	if c.More(m.Claim != 0 || m.Max > 1 || m.Version != 0) {
		Int(c, &m.Claim)
	}
	if !c.More(m.Max > 1 || m.Version != 0) {
		return
	}
	Int(c, &m.Max)
	if c.More(m.Version != 0) {
		Int(c, &m.Version)
		Int(c, &m.Visibility)
		if c.More(m.NoIsolation || m.Successors) {
			Bool(c, &m.NoIsolation)
			if c.More(m.Successors) {
				Bool(c, &m.Successors)
				c.Check(m.Successors)
			}
			c.Check((m.NoIsolation || m.Successors) && m.Version != 0)
		}
	}
	c.Check(m.Max > 1 || m.Version != 0)
}

// ConsumeOlder is a [Consume] that takes nothing unless the owner's [Backlog] has waited for
// MinWaited.
type ConsumeOlder struct {
	MinWaited time.Duration
	Consume
}

// Fields implements [Message].
func (m *ConsumeOlder) Fields(c *Codec) {
	Int(c, &m.MinWaited)
	m.Consume.Fields(c)
}

// Backlog is an owner's report on the messages of a topic that wait for a consumer.
type Backlog struct {
	// Available is set if there are any. An owner of a plain topic sets it only if it has no
	// consumers of its own.
	Available bool
	Waited    time.Duration // how long the oldest has been due; 0 in a plain topic
}

// OlderDeliveries is the response to [ConsumeOlder].
type OlderDeliveries struct {
	Left Backlog // without the deliveries
	Deliveries
}

// Fields implements [Message].
func (m *OlderDeliveries) Fields(c *Codec) {
	Bool(c, &m.Left.Available)
	Int(c, &m.Left.Waited)
	m.Deliveries.Fields(c)
}

// Replay asks an owner for a stored message.
type Replay struct {
	Topic     string
	Partition int32
	Offset    base.Offset
	// WantsNext is read by no owner, but a peer at metastore.OldestPeerLevel sends it.
	WantsNext bool
}

// Fields implements [Message].
func (m *Replay) Fields(c *Codec) {
	String(c, &m.Topic)
	Int(c, &m.Partition)
	Int(c, &m.Offset)
	if c.More(m.WantsNext) {
		Bool(c, &m.WantsNext)
		c.Check(m.WantsNext)
	}
}

// Replayed is the response to [Replay]. It has one message or none.
type Replayed struct {
	Deliveries
	Next base.Offset // if not 0, the messages from the requested one up to here were deleted
}

// Fields implements [Message].
func (m *Replayed) Fields(c *Codec) {
	m.Deliveries.Fields(c)
	if c.More(m.Next != 0) {
		Int(c, &m.Next)
		c.Check(m.Next != 0 && len(m.Items) == 0)
	}
}

// TopicOf returns the topic of an encoded consume or replay request, and "" for anything else.
func TopicOf(op Op, body []byte) (topic string) {
	c := &Codec{data: body, decoding: true}
	switch op {
	case OpConsumeOlder:
		Int(c, new(time.Duration))
		String(c, &topic)
	case OpConsume, OpReplay:
		String(c, &topic)
	}
	return topic
}

// Delivery is a message on its way to a consumer.
type Delivery struct {
	Partition    int32
	Offset       base.Offset
	Nonce        base.Nonce // of the lease; 0 in a replay
	TimestampMs  int64
	Key, Payload []byte

	// The fields below are set only in a tracked topic.
	Attributes record.Fields
	Count      int // the delivery count
	Isolated   bool
	Durable    *Durable // nil unless the lease is durable
}

// Durable completes the receipt of a durable lease.
type Durable struct {
	Incarnation base.Incarnation
	Sum         uint64
	FirstMs     int64 // the first receive, in Unix milliseconds
}

func (d Delivery) isDurable() bool { return d.Durable != nil }

// Tracked reports whether d comes from a tracked topic.
func (d Delivery) Tracked() bool { return len(d.Attributes) > 0 || d.Count != 0 }

// Deliveries is an owner's response. It is empty if the owner has no messages.
type Deliveries struct{ Items []Delivery }

// Fields implements [Message].
func (m *Deliveries) Fields(c *Codec) {
	List(c, &m.Items, MaxDeliveries, func(c *Codec, d *Delivery) {
		Int(c, &d.Partition)
		Int(c, &d.Offset)
		Int(c, &d.Nonce)
		Int(c, &d.TimestampMs)
		Bytes(c, &d.Key)
		Bytes(c, &d.Payload)
	})
	if !c.More(slices.ContainsFunc(m.Items, Delivery.Tracked)) {
		return
	}
	for i := range m.Items {
		d := &m.Items[i]
		Bytes(c, &d.Attributes)
		Int(c, &d.Count)
		Bool(c, &d.Isolated)
	}
	if !c.More(slices.ContainsFunc(m.Items, Delivery.isDurable)) {
		return
	}
	for i := range m.Items {
		d := &m.Items[i]
		durable := d.isDurable()
		if Bool(c, &durable); !durable {
			continue
		}
		if c.Decoding() {
			d.Durable = new(Durable)
		}
		String(c, &d.Durable.Incarnation)
		Int(c, &d.Durable.Sum)
		Int(c, &d.Durable.FirstMs)
	}
}

// Token asks for one notification when a topic has a message.
type Token struct {
	Topic       string
	Incarnation base.Incarnation
	TTL         time.Duration
}

// Register leaves tokens at an owner.
type Register struct{ Tokens []Token }

// Fields implements [Message].
func (m *Register) Fields(c *Codec) {
	List(c, &m.Tokens, MaxTokens, func(c *Codec, t *Token) {
		String(c, &t.Topic)
		String(c, &t.Incarnation)
		Int(c, &t.TTL)
	})
}

// Registered reports only failures, because a token may be spent before the response arrives
// (TOK-26).
type Registered struct {
	Unknown     []string // topics that the owner lacks, or has a different incarnation of
	Unreachable bool     // the owner cannot call the sender
}

// Fields implements [Message].
func (m *Registered) Fields(c *Codec) {
	List(c, &m.Unknown, MaxTokens, String)
	Bool(c, &m.Unreachable)
}

// Hold identifies the reservation of one message.
type Hold struct {
	Topic string
	ID    uint64
}

// Fields implements [Message].
func (m *Hold) Fields(c *Codec) {
	String(c, &m.Topic)
	Int(c, &m.ID)
}

// Notified is the response to a notification.
type Notified struct {
	Woken bool // a consumer will claim; false is a pass
}

// Fields implements [Message].
func (m *Notified) Fields(c *Codec) { Bool(c, &m.Woken) }
