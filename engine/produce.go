package engine

import (
	"errors"
	"fmt"
	"hash/fnv"
	"sync"

	"narad/ident"
	"narad/record"
	"narad/waitqueue"
	"narad/wal"
)

// AnyPartition lets the engine choose the partition of a produce, and makes a consume take from all
// partitions.
const AnyPartition = waitqueue.Any

// Message is a message from a producer.
type Message struct {
	Topic string
	// Partition is the number of a partition, or AnyPartition: then the hash of the key decides,
	// or, without a key, the partitions take turns.
	Partition int32
	Key       []byte // may be empty
	Payload   []byte // 1 byte to MaxPayload
	// Incarnation, if not empty, is the incarnation for which the caller has checked the message.
	// The engine stores the message in no other one.
	Incarnation ident.Incarnation
}

// Produce stores a message. When it returns nil, the message is on disk, fsynced, and survives any
// crash or power loss from then on (WAL-02). Consumers see it a little later, when the dispatcher
// has committed it to its partition (WAL-04). After ErrProduceFailed the message may have been
// stored or not, and a retry can store it twice: there is no deduplication.
func (e *Engine) Produce(m Message) error {
	if !e.gate.enter() {
		return ErrClosed
	}
	defer e.gate.leave()
	unsure := e.isUnsure()
	t, err := e.topic(m.Topic)
	if err != nil {
		return err
	}
	if err := m.validate(t); err != nil {
		return err
	}
	if err := e.space.Admit(1, len(m.Key)+len(m.Payload)); err != nil {
		return err
	}
	buf := produceBuffers.Get().(*[]byte)
	defer produceBuffers.Put(buf)
	partition := t.choose(&m)
	*buf = record.AppendProduce((*buf)[:0], record.Produce{
		Topic: t.info.Name, Incarnation: t.info.ID, Key: m.Key, Partition: partition,
		CreatedMs: e.env.Wall().UnixMilli(), Payload: m.Payload, Unsure: unsure,
	})
	seq, err := e.wal.Append(*buf)
	if err != nil {
		return produceError(err)
	}
	t.accepted()
	if e.detailed() {
		e.emit(Accepted{Key{Topic: t.info.Name, Partition: partition}, t.info.ID, seq})
	}
	return nil
}

// produceBuffers holds encoding buffers. The choice of a buffer has no visible effect.
var produceBuffers = sync.Pool{New: func() any { return new([]byte) }}

func produceError(err error) error {
	if errors.Is(err, wal.ErrClosed) {
		return ErrClosed
	}
	if isFull(err) {
		return fmt.Errorf("%w: %w", ErrDiskFull, err)
	}
	return fmt.Errorf("%w: %w", ErrProduceFailed, err)
}

func (m *Message) validate(t *topic) error {
	switch {
	case m.Incarnation != "" && m.Incarnation != t.info.ID:
		return ErrTopicChanged
	case len(m.Payload) == 0:
		return fmt.Errorf("%w: empty payload", ErrInvalid)
	case len(m.Payload) > MaxPayload:
		return fmt.Errorf("%w: payload has %d bytes, allowed are %d", ErrTooLarge, len(m.Payload), MaxPayload)
	case len(m.Key) > MaxKey:
		return fmt.Errorf("%w: key has %d bytes, allowed are %d", ErrTooLarge, len(m.Key), MaxKey)
	}
	if err := t.checkPartition(m.Partition); err != nil || m.Partition == AnyPartition || !t.partitions()[m.Partition].here() {
		return err
	}
	return t.whyRefused()
}

func (t *topic) checkPartition(partition int32) error {
	if partition == AnyPartition || partition >= 0 && int(partition) < len(t.partitions()) {
		return nil
	}
	return fmt.Errorf("%w: partition %d, topic %s has 0 to %d", ErrInvalid, partition, t.info.Name, len(t.partitions())-1)
}

// choose returns the partition of a message: the explicit one if there is one, otherwise by the
// hash of the key (FNV-1a, WAL-24), otherwise the partitions in turn.
func (t *topic) choose(m *Message) int32 {
	n := uint32(len(t.partitions()))
	switch {
	case m.Partition != AnyPartition:
		return m.Partition
	case len(m.Key) > 0:
		return PartitionOfKey(m.Key, int32(n))
	default:
		return int32(t.roundRobin.Add(1) % n)
	}
}

// PartitionOfKey returns the partition for a key in a topic with this many partitions.
func PartitionOfKey(key []byte, partitions int32) int32 {
	h := fnv.New32a()
	h.Write(key)
	return int32(h.Sum32() % uint32(partitions))
}
