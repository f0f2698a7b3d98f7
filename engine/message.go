package engine

import (
	"fmt"
	"hash/fnv"
	"slices"
	"sync"

	"narad/internal/base"
	"narad/internal/record"
)

// Message is a message from a producer.
type Message struct {
	Topic string
	// Partition pins the message to a partition; see [Pin]. Default: the hash of Key decides, or
	// round-robin if Key is empty.
	Partition PartitionSelector
	Key       []byte // may be empty
	Payload   []byte // 1 byte to MaxPayload
	// Incarnation, if not empty, is the incarnation for which the caller has checked the message.
	// The engine stores the message in no other one.
	Incarnation base.Incarnation
}

// Check returns an error if a topic of this incarnation cannot take the message.
func (m *Message) Check(id base.Incarnation) error {
	switch {
	case m.Incarnation != "" && m.Incarnation != id:
		return ErrTopicChanged
	case len(m.Payload) == 0:
		return fmt.Errorf("%w: empty payload", ErrInvalid)
	case len(m.Payload) > MaxPayload:
		return fmt.Errorf("%w: payload has %d bytes, allowed are %d", ErrTooLarge, len(m.Payload), MaxPayload)
	case len(m.Key) > MaxKey:
		return fmt.Errorf("%w: key has %d bytes, allowed are %d", ErrTooLarge, len(m.Key), MaxKey)
	}
	return nil
}

// PartitionOfKey returns the partition for a key in a topic with this many partitions.
func PartitionOfKey(key []byte, partitions int32) int32 {
	h := fnv.New32a()
	h.Write(key)
	return int32(h.Sum32() % uint32(partitions))
}

// BatchError names the message for which a batch was refused. Nothing of the batch was stored.
type BatchError struct {
	Index int // of the message, from 0
	Err   error
}

func (e *BatchError) Error() string { return fmt.Sprintf("message %d: %v", e.Index, e.Err) }

// Unwrap returns the reason.
func (e *BatchError) Unwrap() error { return e.Err }

// encodedBatch is a batch on its way into the ingress log.
type encodedBatch struct {
	buf        []byte
	Records    [][]byte // parts of buf
	Partitions []int32
}

// encodedBatches holds unused batches. The choice of a batch has no visible effect.
var encodedBatches = sync.Pool{New: func() any { return new(encodedBatch) }}

// encodedKept bounds the memory of a batch that is kept.
const encodedKept = 256 << 10

// Free returns the batch for reuse.
func (b *encodedBatch) Free() {
	if cap(b.buf) <= encodedKept {
		encodedBatches.Put(b)
	}
}

// newEncodedBatch returns a batch. The caller calls Free when it has stored the records.
func newEncodedBatch() *encodedBatch { return encodedBatches.Get().(*encodedBatch) }

// Encode fills b with a record like rec for each message, in the partition that choose picks.
func (b *encodedBatch) Encode(messages []Message, rec record.Produce, choose func(partition int32, key []byte) int32) {
	size := len(messages) * record.ProduceSize(rec)
	for i := range messages {
		size += len(messages[i].Key) + len(messages[i].Payload)
	}
	// large enough from the start, because the records are slices of it
	buf := slices.Grow(b.buf[:0], size)
	b.Records, b.Partitions = b.Records[:0], b.Partitions[:0]
	for i := range messages {
		m := &messages[i]
		rec.Key, rec.Payload, rec.Partition = m.Key, m.Payload, choose(m.Partition.Index(), m.Key)
		begin := len(buf)
		buf = record.AppendProduce(buf, rec)
		b.Records, b.Partitions = append(b.Records, buf[begin:len(buf):len(buf)]), append(b.Partitions, rec.Partition)
	}
	b.buf = buf
}
