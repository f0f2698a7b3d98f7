package check

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"slices"
	"time"

	"narad/engine"
	"narad/inflight"
	"narad/sim/model"
)

// Messages holds every message that the clients of a world tried to produce.
type Messages struct {
	list    []message
	detours []detour
	// Now returns the true time; nil: always 0.
	Now  func() int64
	gone map[topicOf]int64 // true time at which the newest deleted incarnation was gone
}

// topicOf identifies a topic of a node.
type topicOf struct{ node, topic string }

func (m *Messages) now() int64 {
	if m.Now == nil {
		return 0
	}
	return m.Now()
}

// topicGone records that the current incarnation of a topic is gone together with its messages.
func (m *Messages) topicGone(node, topic string, at int64) {
	if m.gone == nil {
		m.gone = map[topicOf]int64{}
	}
	m.gone[topicOf{node, topic}] = at
}

// answeredBy returns the time of the answer to the last attempt to produce a message. It returns
// false while an attempt may still be in progress.
func (m *Messages) answeredBy(id int) (int64, bool) {
	e := &m.list[id]
	return e.answered, e.open == 0
}

type message struct {
	topic    string
	node     string
	payload  []byte
	address  Address
	attempts int
	open     int   // attempts without a conclusive answer
	first    int64 // true time of the first attempt
	answered int64 // true time of the newest conclusive answer
	accepted bool
	// deliveries counts the deliveries to clients; copies are the places where the message was
	// stored.
	deliveries int
	acked      bool // a client's ack was answered ok
	expired    bool // retention removed all its copies
	corrupt    bool // a stored copy was skipped because the disk had damaged it
	ackUnknown bool // an ack got no answer
	copies     map[location]bool

	// in a cluster
	stored  []*Copy
	receipt *receipt
	again   int // how often a node has produced it again from an old copy
}

// New makes a message of at least size bytes. It returns the number that identifies the message.
func (m *Messages) New(node, topic string, size int) (id int, payload []byte) {
	id = len(m.list)
	payload = fmt.Appendf(make([]byte, 0, max(size, 11)+8), "m%09d ", id)
	for x := uint64(id); len(payload) < size; {
		x = x*6364136223846793005 + 1442695040888963407
		payload = binary.LittleEndian.AppendUint64(payload, x)
	}
	m.list = append(m.list, message{topic: topic, node: node, payload: payload})
	return id, payload
}

// Address is the destination that a producer chooses for its message (WAL-24).
type Address struct {
	Key       []byte
	Partition int32 // the chosen partition, or [engine.AnyPartition]
	// Fewest and Most bound the number of partitions of the topic when the message was accepted.
	// Most is 0 when unknown.
	Fewest, Most int
}

// Addressed records the destination of a message.
func (m *Messages) Addressed(id int, a Address) { m.list[id].address = a }

// leadsTo reports whether a message with this address may be in the partition.
func (a Address) leadsTo(partition int32) bool {
	switch {
	case a.Most == 0:
		return true
	case a.Partition != engine.AnyPartition:
		return partition == a.Partition
	case len(a.Key) == 0:
		return int(partition) < a.Most
	}
	h := fnv.New32a()
	h.Write(a.Key)
	for n := a.Fewest; n <= a.Most; n++ {
		if int32(h.Sum32()%uint32(n)) == partition {
			return true
		}
	}
	return false
}

// MessageID returns the number of a message from its payload.
func MessageID(payload []byte) (id int, err error) {
	if len(payload) < 11 || payload[0] != 'm' || payload[10] != ' ' {
		return 0, fmt.Errorf("check: a payload without an identity: %q", payload[:min(len(payload), 40)])
	}
	for _, c := range payload[1:10] {
		if c < '0' || c > '9' {
			return 0, fmt.Errorf("check: a payload without an identity: %q", payload[:11])
		}
		id = 10*id + int(c-'0')
	}
	return id, nil
}

// Attempted records the start of a produce.
func (m *Messages) Attempted(id int) {
	e := &m.list[id]
	if e.attempts == 0 {
		e.first = m.now()
	}
	e.attempts++
	e.open++
}

// Unsent takes an attempt back: the request never left the client, or was refused for good.
func (m *Messages) Unsent(id int) {
	m.list[id].attempts--
	m.list[id].open--
}

// Accepted records that a produce was answered with 202.
func (m *Messages) Accepted(id int) {
	e := &m.list[id]
	e.accepted, e.answered = true, m.now()
	e.open--
}

// Counts returns how many messages were tried, accepted and acked, and how often any was delivered.
func (m *Messages) Counts() (tried, accepted, acked, delivered int) {
	for i := range m.list {
		e := &m.list[i]
		tried++
		delivered += e.deliveries
		if e.accepted {
			accepted++
		}
		if e.acked {
			acked++
		}
	}
	return tried, accepted, acked, delivered
}

// Delivered checks a delivery (INV-01, DEL-17) and returns the number of the message.
func (m *Messages) Delivered(node string, d *engine.Delivery) (int, error) {
	id, err := m.provenance(node, d)
	if err != nil {
		return 0, err
	}
	m.list[id].deliveries++
	return id, nil
}

// Replayed checks a message that was read without a lease, and returns its number.
func (m *Messages) Replayed(node string, d *engine.Delivery) (int, error) {
	id, err := m.provenance(node, d)
	if err == nil && d.Handle != (inflight.Handle{}) {
		err = model.Violate("INV-18", "a replay returned the handle %v, but has no lease", d.Handle)
	}
	return id, err
}

func (m *Messages) provenance(node string, d *engine.Delivery) (int, error) {
	id, err := MessageID(d.Payload)
	if err != nil || id >= len(m.list) {
		return 0, model.Violate("INV-01", "a message was delivered that no client produced: %q", d.Payload[:min(len(d.Payload), 40)])
	}
	e := &m.list[id]
	switch {
	case e.attempts == 0:
		return 0, model.Violate("INV-01", "message %d was delivered before it was produced", id)
	case e.topic != d.Topic || e.node != node:
		return 0, model.Violate("INV-01", "message %d of %s on %s was delivered from %s on %s", id, e.topic, e.node, d.Topic, node)
	case !bytes.Equal(e.payload, d.Payload):
		return 0, model.Violate("INV-01", "message %d was delivered with other bytes than it was produced with", id)
	case !bytes.Equal(e.address.Key, d.Key):
		return 0, model.Violate("INV-01", "message %d was produced with the key %q and delivered with %q", id, e.address.Key, d.Key)
	case len(e.stored) > 0: // the checks of the cluster have judged its place
	case !e.address.leadsTo(d.Partition) && !m.tookDetour(e, d.Partition):
		return 0, model.Violate("INV-01", "message %d, key %q, was sent to partition %d and delivered from %d, the topic has %d to %d (WAL-24)",
			id, e.address.Key, e.address.Partition, d.Partition, e.address.Fewest, e.address.Most)
	}
	return id, nil
}

// Intact checks that a message is unchanged while a client holds it: no other code may write into
// its memory.
func (m *Messages) Intact(id int, d *engine.Delivery) error {
	if e := &m.list[id]; !bytes.Equal(e.payload, d.Payload) || !bytes.Equal(e.address.Key, d.Key) {
		return model.Violate("INV-01", "message %d was delivered as it was produced, and changed while the client held it", id)
	}
	return nil
}

// Batch checks the bounds of a received batch (INV-28). asked is the number of requested messages;
// fits, if not 0, is the number that the answer had room for.
func Batch(answers []*engine.Delivery, asked, fits int) error {
	bytes, last := 0, map[int32]int64{}
	for i, d := range answers {
		// CON-28
		if _, seen := last[d.Partition]; seen && i > 1 && answers[i-1].Partition != d.Partition && answers[0].Partition != d.Partition {
			return model.Violate("INV-28", "a batch comes back to partition %d after partition %d", d.Partition, answers[i-1].Partition)
		}
		if before, seen := last[d.Partition]; seen && d.Offset <= before {
			return model.Violate("INV-28", "a batch has offset %d of partition %d after offset %d", d.Offset, d.Partition, before)
		}
		last[d.Partition] = d.Offset
		if bytes >= engine.MaxConsumeBytes {
			return model.Violate("INV-28", "a batch goes on after %d bytes with message %d", bytes, i)
		}
		bytes += d.Size()
	}
	switch n := len(answers); {
	case n == 0:
		return model.Violate("INV-28", "a batch returned no message and no error")
	case n > min(asked, engine.MaxConsumeBatch), fits > 0 && n > fits:
		return model.Violate("INV-28", "a batch has %d messages, %d were requested, %d fit", n, asked, fits)
	}
	return nil
}

// Acked records the answer to an ack. known is false when there was none.
func (m *Messages) Acked(id int, known bool) {
	if known {
		m.list[id].acked = true
	} else {
		m.list[id].ackUnknown = true
	}
}

// Lost returns an error for the first accepted message that no client acked (INV-02). A message of
// a deleted topic is excused if it may have been accepted before the deletion; the checks of the
// ingress log cover every other dropped record. A message without an answer may be lost (DEL-19). A
// message with a 202 may not, whatever failed or died meanwhile (DEL-16, FAIL-35).
func (m *Messages) Lost() error {
	for id := range m.list {
		e := &m.list[id]
		if e.expired || e.corrupt {
			continue
		}
		if at, deleted := m.gone[topicOf{e.node, e.topic}]; deleted && at >= e.first {
			continue
		}
		if e.accepted && !e.acked && !e.ackUnknown {
			return model.Violate("INV-02", "message %d of %s, first sent at %v, got a 202 at %v and was never acked; it was delivered %d times, stored at %v",
				id, e.topic, time.Duration(e.first), time.Duration(e.answered), e.deliveries, e.where())
		}
	}
	return nil
}

func (e *message) where() (places []string) {
	for c := range e.copies { // order-free: sorted below
		places = append(places, fmt.Sprintf("%s/%d %d", c.p.key.Topic, c.p.key.Partition, c.offset))
	}
	slices.Sort(places)
	return places
}
