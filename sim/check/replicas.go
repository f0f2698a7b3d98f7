package check

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"narad/engine"
	"narad/env"
	"narad/sim/model"
)

// This file checks what a history does not show of the runs with replicated topics:
//
//   - A record keeps its partition and its timestamp across failovers, and can be replayed
//     (REP-05).
//   - A remote child, which is in another cluster, gets every message that it is owed (REP-07), no
//     refused one (REP-03), and no repeat without a failure (REP-04).

// Replicas checks the records of replicated topics, and their remote children.
type Replicas struct {
	Now func() env.Instant
	// Current returns the committed incarnation of a topic.
	Current func(topic string) engine.Incarnation
	// Single lists the topics with one copy, which may lose what they had when a volume is lost.
	Single []string
	// Children must not change once a message has been produced, except for their times.
	Children []*ReplicaChild
	// DeadLetters is the dead-letter topic, or "". Only [Replicas.Lose] needs it.
	DeadLetters string
	// Redrives is set if a message may be produced again from the dead-letter topic.
	Redrives bool
	// The workload sets these while it injects no fault that could lose a response, or cause a
	// failover. Each enables a stricter check.
	NoLostResponses bool
	NoFailover      bool

	sent    []*sentCopy
	records map[place]stamped
	order   []place     // the keys of records
	lostAt  env.Instant // when a volume was last lost
	// ended holds the incarnations that were deleted or purged since the last recovery.
	ended map[engine.Incarnation]bool
}

// ReplicaChild is a link of which at least one end is replicated.
type ReplicaChild struct {
	Parent, Name string
	Delay        time.Duration // of the link
	Attached     env.Instant   // when the attach was confirmed; env.Forever until then
	Remote       bool
}

// place is the position of a record. A dead letter's or a copy's has no incarnation.
type place struct {
	topic       string
	incarnation engine.Incarnation
	partition   int32
	offset      int64
}

type stamped struct {
	id int
	ms int64
}

type sentCopy struct {
	engine.Message
	at, acceptedAt env.Instant // the latter is env.Forever without a 202
	attempts       int         // those that may have stored it
	allSeen        bool        // clients see all its deliveries; see NoLostResponses
	own            sightings   // in its topic; a dead letter counts only as settled
	copies         []sightings // by child
}

// sightings is what consumers have seen of a message in one topic.
type sightings struct {
	delivered bool
	settled   bool // an ack may have succeeded
	// unconfirmed is set if the sender has had no response to the last arrival at a remote child.
	unconfirmed bool
	lost        bool // see restores.go
	repeats     int  // arrivals at a remote child, beyond the first, that no failover explains
}

// New registers a message, unless it is known. It must name its incarnation.
func (c *Replicas) New(id int, m engine.Message) {
	for len(c.sent) <= id { // messages need not be sent in the order of their numbers
		c.sent = append(c.sent, &sentCopy{acceptedAt: env.Forever, copies: make([]sightings, len(c.Children))})
	}
	if s := c.sent[id]; s.Payload == nil {
		s.Message, s.at, s.allSeen = m, c.Now(), c.NoLostResponses
	}
}

// VolumeLost notes that the topics with one copy may have lost a volume or some of its files. Their
// offsets and the cursors of their children may then have gone back.
func (c *Replicas) VolumeLost() { c.lostAt = c.Now() }

// mayBeLost reports whether a lost volume may have taken the message from one of the topics: that
// topic has only one copy, and the message was sent before the loss.
func (c *Replicas) mayBeLost(m *sentCopy, topics ...string) bool {
	return m.at <= c.lostAt && slices.ContainsFunc(topics, c.isSingle)
}

func (c *Replicas) isSingle(topic string) bool { return slices.Contains(c.Single, topic) }

// child returns the index of a child, or -1.
func (c *Replicas) child(name string) int {
	return slices.IndexFunc(c.Children, func(k *ReplicaChild) bool { return k.Name == name })
}

// Sending records the start of a produce.
func (c *Replicas) Sending(id int) { c.sent[id].attempts++ }

// Responded records the response to a produce.
func (c *Replicas) Responded(id int, err error) {
	m := c.sent[id]
	if err == nil {
		m.acceptedAt = min(m.acceptedAt, c.Now())
	}
	isRefusal := errors.Is(err, engine.ErrUnavailable) || errors.Is(err, engine.ErrTopicFull)
	if isRefusal && !errors.Is(err, engine.ErrOutcomeUnknown) {
		m.attempts--
	}
}

func (c *Replicas) placeOf(id int, d *engine.Delivery) place {
	at := place{topic: d.Topic, partition: d.Partition, offset: d.Offset}
	if m := c.sent[id]; d.Topic == m.Topic {
		at.incarnation = m.Incarnation
	}
	return at
}

// Delivered checks a delivery of message id.
func (c *Replicas) Delivered(id int, d *engine.Delivery) error {
	if id >= len(c.sent) {
		return nil // the history reports it
	}
	m := c.sent[id]
	inOwnTopic := d.Topic == m.Topic
	m.own.delivered = m.own.delivered || inOwnTopic
	switch {
	case c.isSingle(d.Topic): // its offsets start again with each volume
	case inOwnTopic && m.Partition.Pinned() && m.Partition.Index() != d.Partition && !c.Redrives:
		return model.Violate("REP-05", "message %d was rerouted to partition %d",
			model.MessageID(id), d.Partition)
	default:
		return c.checkRecord(id, c.placeOf(id, d), d)
	}
	return nil
}

// checkRecord compares a delivery with the earlier ones from its place.
func (c *Replicas) checkRecord(id int, at place, d *engine.Delivery) error {
	if c.records == nil {
		c.records = map[place]stamped{}
	}
	got := stamped{id, d.Timestamp.UnixMilli()}
	was, seen := c.records[at]
	switch {
	case !seen:
		c.records[at] = got
		c.order = append(c.order, at)
	case was != got:
		return model.Violate("REP-05", "%v held %+v, and now holds %+v", at, was, got)
	}
	return nil
}

// Shipped checks a message that has arrived at a remote child. Another cluster cannot recognize a
// repeat, so a failure may cause one. A graceful handover must not. responseLost says that the
// sender will not learn of this arrival, and so has to send the message again.
func (c *Replicas) Shipped(child string, id int, payload []byte, responseLost bool) error {
	if id >= len(c.sent) || string(payload) != string(c.sent[id].Payload) {
		return model.Violate("INV-01", "nobody produced %.40q", payload)
	}
	m := c.sent[id]
	if m.attempts == 0 {
		return model.Violate("REP-03", "message %d was refused, but has reached %s", model.MessageID(id), child)
	}
	seen := &m.copies[c.child(child)]
	if seen.settled && !seen.unconfirmed && m.allSeen && c.NoFailover && m.ID == "" {
		// Each attempt at the produce may have stored the message.
		if seen.repeats++; seen.repeats >= m.attempts {
			return model.Violate("REP-04", "the remote child got message %d again without any failure", model.MessageID(id))
		}
	}
	seen.settled, seen.unconfirmed = true, responseLost
	return nil
}

// Seen returns the records that have been delivered and not purged.
func (c *Replicas) Seen() (all []engine.Delivery) {
	for _, at := range c.order {
		if r := c.records[at]; at.incarnation == "" || at.incarnation == c.Current(at.topic) {
			all = append(all, engine.Delivery{
				Topic: at.topic, Partition: at.partition, Offset: at.offset,
				Payload: c.sent[r.id].Payload, Timestamp: time.UnixMilli(r.ms),
			})
		}
	}
	return all
}

// Replayed checks a replay of a record that Seen returned.
func (c *Replicas) Replayed(was engine.Delivery, d *engine.Delivery) error {
	if string(d.Payload) == string(was.Payload) && d.Timestamp.Equal(was.Timestamp) {
		return nil
	}
	return model.Violate("REP-05", "offset %d of %s/%d held %.10q of %v, and now holds %.10q of %v",
		model.Offset(was.Offset), was.Topic, was.Partition, was.Payload, was.Timestamp, d.Payload, d.Timestamp)
}

// Acked records an ack that may have succeeded.
func (c *Replicas) Acked(id int, d *engine.Delivery) {
	if i := c.child(d.Topic); i >= 0 {
		c.sent[id].copies[i].settled = true
	} else {
		c.sent[id].own.settled = true
	}
}

// owed reports whether a message has been accepted, and neither purged nor lost.
func (c *Replicas) owed(m *sentCopy) bool {
	return m.acceptedAt != env.Forever && m.Incarnation == c.Current(m.Topic) && !m.own.lost
}

// Unshipped describes the first accepted message that the remote child lacks, or returns ""
// (REP-07). A history does not see that child.
func (c *Replicas) Unshipped() string {
	for id, m := range c.sent {
		for i, k := range c.Children {
			due := k.Remote && k.Parent == m.Topic && k.Attached <= m.at && c.owed(m)
			if due && !m.copies[i].settled && !m.copies[i].lost && !c.mayBeLost(m, k.Parent, k.Name) {
				return fmt.Sprintf("%s lacks message %d, which was sent at %v", k.Name, id, time.Duration(m.at))
			}
		}
	}
	return ""
}
