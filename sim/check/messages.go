package check

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"slices"

	"narad/engine"
	"narad/inflight"
	"narad/sim/model"
)

// This file has the messages that clients produce. It checks that a delivery comes from the right
// partition (INV-01), and the size and the order of a batch (INV-28).
//
// Each payload begins with the number of its message, which this package calls its ID. A check can
// therefore identify a message anywhere: in a response, in a log or in a file. That number is not
// the ID that a producer may attach for deduplication.

// Messages holds every message that the simulated clients tried to produce.
type Messages struct {
	list     []message
	reroutes []reroute
	checked  Counts
	// Now returns the true time. If nil, the time is always 0.
	Now func() int64
	retries
}

func (m *Messages) now() int64 {
	if m.Now == nil {
		return 0
	}
	return m.Now()
}

// respondedBy returns when the last attempt to produce a message completed. It returns false while
// an attempt may still be in progress.
func (m *Messages) respondedBy(id int) (int64, bool) {
	e := &m.list[id]
	return e.responded, e.open == 0
}

// message is what really happened to one message, across all attempts to produce it.
type message struct {
	topic     string
	node      string
	payload   []byte
	address   Address
	attempts  int
	open      int   // attempts without a conclusive response
	first     int64 // true time of the first attempt
	responded int64 // true time of the newest conclusive response
	accepted  bool
	// deliveries counts deliveries to clients.
	deliveries int
	acked      bool // a client's ack succeeded
	tracked    attributes

	// These are the totals by which wall clocks had been stepped before the first attempt.
	forwardBefore, backwardBefore int64

	// Only a cluster uses the fields below.
	stored     []*Copy
	acceptance *acceptance
	again      int // how often a former owner has re-ingested it; see cluster_owners.go
}

// belongsIn reports whether the message was produced to a topic, or has been dead-lettered or
// redriven to it.
func (e *message) belongsIn(topic string) bool { return e.topic == topic || e.hopsTo(topic) > 0 }

// New creates a message of at least size bytes and returns its ID and payload.
func (m *Messages) New(node, topic string, size int) (id int, payload []byte) {
	id = len(m.list)
	payload = fmt.Appendf(make([]byte, 0, max(size, 11)+8), "m%09d ", id)
	// The padding depends on the ID, so that bytes of another message cannot pass for it.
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
	// MinPartitions and MaxPartitions bound the topic's partition count when the message was
	// accepted. MaxPartitions is 0 if unknown.
	MinPartitions, MaxPartitions int
}

// Addressed records the destination of a message.
func (m *Messages) Addressed(id int, a Address) { m.list[id].address = a }

// leadsTo reports whether a message with this address may be in the partition.
func (a Address) leadsTo(partition int32) bool {
	switch {
	case a.MaxPartitions == 0:
		return true
	case a.Partition != engine.AnyPartition:
		return partition == a.Partition
	case len(a.Key) == 0:
		return int(partition) < a.MaxPartitions
	}
	h := fnv.New32a()
	h.Write(a.Key)
	for n := a.MinPartitions; n <= a.MaxPartitions; n++ {
		if int32(h.Sum32()%uint32(n)) == partition {
			return true
		}
	}
	return false
}

// MessageID extracts a message's ID from its payload.
func MessageID(payload []byte) (id int, err error) {
	if len(payload) < 11 || payload[0] != 'm' || payload[10] != ' ' {
		return 0, fmt.Errorf("check: payload has no message ID: %q", payload[:min(len(payload), 40)])
	}
	for _, c := range payload[1:10] {
		if c < '0' || c > '9' {
			return 0, fmt.Errorf("check: payload has no message ID: %q", payload[:11])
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
		e.forwardBefore, e.backwardBefore = m.forward, m.backward
	}
	e.attempts++
	e.open++
}

// Unsent retracts an attempt that never left the client or was definitely rejected.
func (m *Messages) Unsent(id int) {
	m.list[id].attempts--
	m.list[id].open--
}

// Accepted records that a produce got a 202.
func (m *Messages) Accepted(id int) {
	e := &m.list[id]
	e.accepted = true
	e.responded = m.now()
	e.open--
}

// Counts returns the number of messages attempted, accepted and acked, and the total number of
// deliveries.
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

// Delivered checks a delivery (INV-01, DEL-17) and returns the message ID.
func (m *Messages) Delivered(node string, d *engine.Delivery) (int, error) {
	id, err := m.provenance(node, d)
	if err != nil {
		return 0, err
	}
	m.list[id].deliveries++
	return id, nil
}

// Replayed checks a message that was read without a lease, and returns its ID.
func (m *Messages) Replayed(node string, d *engine.Delivery) (int, error) {
	id, err := m.provenance(node, d)
	if err == nil && d.Handle != (inflight.Handle{}) {
		err = model.Violate("INV-18", "a replay returned handle %v, but replays take no lease",
			d.Handle)
	}
	return id, err
}

// provenance checks that a message is exactly what a client produced, and returns its ID.
func (m *Messages) provenance(node string, d *engine.Delivery) (int, error) {
	m.checked[provenanceCheck]++
	id, err := MessageID(d.Payload)
	if err != nil || id >= len(m.list) {
		return 0, model.Violate("INV-01",
			"delivered a message that no client produced: %q", d.Payload[:min(len(d.Payload), 40)])
	}
	e := &m.list[id]
	switch {
	case e.attempts == 0:
		return 0, model.Violate("INV-01", "message %d was delivered before it was produced", model.MessageID(id))
	case !e.belongsIn(d.Topic) || e.node != node:
		return 0, model.Violate("INV-01", "message %d of %s on %s was delivered from %s on %s",
			model.MessageID(id), e.topic, e.node, d.Topic, node)
	case !bytes.Equal(e.payload, d.Payload):
		return 0, model.Violate("INV-01", "message %d was delivered with a different payload", model.MessageID(id))
	case !bytes.Equal(e.address.Key, d.Key):
		return 0, model.Violate("INV-01",
			"message %d was produced with key %q but delivered with %q", model.MessageID(id), e.address.Key, d.Key)
	case len(e.stored) > 0: // the cluster checks have verified its location
	case e.hopsTo(d.Topic) > 0: // the node that dead-lettered or redrove it chose the partition
	case !e.address.leadsTo(d.Partition) && !m.wasRerouted(e, d.Partition):
		return 0, model.Violate("INV-01",
			"message %d, key %q, was sent to partition %d but delivered from %d; the topic has %d to %d partitions (WAL-24)",
			model.MessageID(id), e.address.Key, e.address.Partition, d.Partition, e.address.MinPartitions,
			e.address.MaxPartitions)
	}
	return id, nil
}

// Intact checks that nothing overwrites a message's buffers while a client holds it.
func (m *Messages) Intact(id int, d *engine.Delivery) error {
	if e := &m.list[id]; !bytes.Equal(e.payload, d.Payload) || !bytes.Equal(e.address.Key, d.Key) {
		return model.Violate("INV-01", "message %d was modified while the client held it", model.MessageID(id))
	}
	return nil
}

// Batch checks the bounds and order of a received batch (INV-28). asked is the number of messages
// requested; fits, if not 0, is the number that the response had room for.
func Batch(responses []*engine.Delivery, asked, fits int) error {
	bytes := 0
	last := map[int32]int64{} // by partition: its last offset so far
	for i, d := range responses {
		// A batch takes its messages one partition after another, and may come back only to the
		// partition of its first message (CON-28). A tracked topic is exempt, because it merges its
		// partitions by age (RTY-15). Only its deliveries have a DeliveryCount.
		before, seen := last[d.Partition]
		returns := seen && i > 1 && responses[i-1].Partition != d.Partition
		if returns && responses[0].Partition != d.Partition && d.DeliveryCount == 0 {
			return model.Violate("CON-28", "a batch returns to partition %d after partition %d",
				d.Partition, responses[i-1].Partition)
		}
		if seen && d.Offset <= before && d.DeliveryCount == 0 {
			return model.Violate("INV-28", "a batch has offset %d of partition %d after offset %d",
				model.Offset(d.Offset), d.Partition, model.Offset(before))
		}
		last[d.Partition] = d.Offset
		if bytes >= engine.MaxConsumeBytes {
			return model.Violate("INV-28", "a batch continues past %d bytes with message %d", bytes, model.MessageID(i))
		}
		bytes += d.Size()
	}
	switch n := len(responses); {
	case n == 0:
		return model.Violate("INV-28", "a batch returned no message and no error")
	case n > min(asked, engine.MaxConsumeBatch), fits > 0 && n > fits:
		return model.Violate("INV-28",
			"a batch has %d messages, but %d were requested and %d fit", n, asked, fits)
	}
	return nil
}

// Acked records that an ack has succeeded.
func (m *Messages) Acked(id int) { m.list[id].acked = true }

// Len returns the number of messages created so far.
func (m *Messages) Len() int { return len(m.list) }

// Produced checks that a client produced exactly this message to the topic (INV-01), and returns
// its ID and how many records the topic has had for it.
func (m *Messages) Produced(topic string, key, payload []byte) (id, copies int, err error) {
	id, err = MessageID(payload)
	if err != nil || id >= len(m.list) {
		return 0, 0, model.Violate("INV-01", "no client produced %q", payload[:min(len(payload), 40)])
	}
	e := &m.list[id]
	if e.topic != topic || !bytes.Equal(e.payload, payload) || !bytes.Equal(e.address.Key, key) {
		return 0, 0, model.Violate("INV-01",
			"message %d arrived with a different topic, key or payload", model.MessageID(id))
	}
	return id, len(e.originals(topic)), nil
}

// originals returns the records of a message that a topic must copy to its children: all that it
// has stored, except those that a redrive brought back (RTY-10).
func (e *message) originals(topic string) []*Copy {
	return slices.DeleteFunc(slices.Clone(e.stored), func(k *Copy) bool {
		return k.Redriven || k.Key.Topic != topic
	})
}
