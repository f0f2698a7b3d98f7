package check

import (
	"errors"
	"fmt"
	"time"

	"narad/engine"
	"narad/env"
	"narad/sim/model"
)

// Replicas judges what the clients of replicated topics are told. It knows nothing of disks or
// faults, so it cannot excuse a loss: only a purge ends the claim of a 202.
type Replicas struct {
	Now func() env.Instant
	// Current returns the committed incarnation of the topic that messages are produced to.
	Current func() engine.Incarnation
	// Redrives is set if a message may be produced again from the dead-letter topic.
	Redrives bool

	sent    []*sentCopy
	records map[place]stamped
	order   []place        // the keys of records
	final   map[place]bool // acked while no leader could fail
}

// place is the position of a record. A dead letter's has no incarnation.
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
	at       env.Instant
	attempts int // those that may have stored it
	accepted bool
	settled  bool // an ack may have succeeded
	first    *place
}

// delaySlack allows for wall clocks that shift by a second at each boot, and for their drift.
const delaySlack = 2100 * time.Millisecond

// Next returns the number of the next message.
func (c *Replicas) Next() int { return len(c.sent) }

// New registers the message with the number that Next returned. It must name its incarnation.
func (c *Replicas) New(m engine.Message) {
	c.sent = append(c.sent, &sentCopy{Message: m, at: c.Now()})
}

// Sending records the start of a produce.
func (c *Replicas) Sending(id int) { c.sent[id].attempts++ }

// Responded records the response to a produce.
func (c *Replicas) Responded(id int, err error) error {
	m := c.sent[id]
	m.accepted = m.accepted || err == nil
	if errors.Is(err, engine.ErrUnavailable) && !errors.Is(err, engine.ErrOutcomeUnknown) {
		m.attempts--
	}
	if m.attempts == 0 && m.first != nil {
		return model.Violate("REP-03", "message %d was delivered, and then refused: %v", id, err)
	}
	return nil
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
	if id < 0 || id >= len(c.sent) || string(d.Payload) != string(c.sent[id].Payload) {
		return model.Violate("INV-01", "nobody produced %.40q", d.Payload)
	}
	m, at := c.sent[id], c.placeOf(id, d)
	if m.attempts == 0 {
		return model.Violate("REP-03", "message %d was refused, but is delivered at %v", id, at)
	}
	if age := c.Now().Sub(m.at); age < m.Delay-delaySlack {
		return model.Violate("REP-06", "message %d came after %v of its %v", id, age, m.Delay)
	}
	if c.Redrives && m.Incarnation != c.Current() {
		return nil // it may be in any incarnation
	}

	if c.records == nil {
		c.records, c.final = map[place]stamped{}, map[place]bool{}
	}
	got := stamped{id, d.Timestamp.UnixMilli()}
	if was, seen := c.records[at]; seen && was != got {
		return model.Violate("REP-05", "%v held %+v, and now holds %+v", at, was, got)
	}
	if _, seen := c.records[at]; !seen {
		c.records[at] = got
		c.order = append(c.order, at)
	}
	if c.final[at] {
		return model.Violate("REP-04", "the ack of message %d at %v was undone", id, at)
	}
	if d.Topic != m.Topic || c.Redrives {
		return nil
	}

	if m.Partition.Pinned() && m.Partition.Index() != d.Partition {
		return model.Violate("REP-05", "message %d was rerouted to %v", id, at)
	}
	if m.first == nil {
		m.first = &at
	}
	if *m.first != at && (m.attempts == 1 || m.ID != "") {
		return model.Violate("REP-05", "message %d is at both %v and %v", id, *m.first, at)
	}
	return nil
}

// Seen returns the records that have been delivered and not purged.
func (c *Replicas) Seen() (all []engine.Delivery) {
	for _, at := range c.order {
		if r := c.records[at]; at.incarnation == "" || at.incarnation == c.Current() {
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
		was.Offset, was.Topic, was.Partition, was.Payload, was.Timestamp, d.Payload, d.Timestamp)
}

// Acked records an ack that may have succeeded. final means that it did, and that no leader will
// fail before it is committed.
func (c *Replicas) Acked(id int, d *engine.Delivery, final bool) {
	c.sent[id].settled = true
	if final && c.final != nil {
		c.final[c.placeOf(id, d)] = true
	}
}

// Pending describes the first accepted message that has not been acked, or returns "" (REP-02).
func (c *Replicas) Pending() string {
	for id, m := range c.sent {
		if m.accepted && !m.settled && m.Incarnation == c.Current() {
			return fmt.Sprintf("message %d got a 202 at %v with a delay of %v, and was delivered at %v",
				id, time.Duration(m.at), m.Delay, m.first)
		}
	}
	return ""
}

// Counts returns how many messages were produced, accepted and acked.
func (c *Replicas) Counts() (tried, accepted, acked int) {
	for _, m := range c.sent {
		if m.accepted {
			accepted++
		}
		if m.settled {
			acked++
		}
	}
	return len(c.sent), accepted, acked
}
