package engine

import (
	"bytes"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"time"

	"narad/engine/private"
	"narad/engine/waitqueue"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/internal/phrase"
)

// Limits on messages, topics and requests.
const (
	MaxPayload    = 1 << 20                 // maximum payload size in bytes
	MaxKey        = 1 << 16                 // maximum key size in bytes
	MaxPartitions = metastore.MaxPartitions // maximum number of partitions per topic: 108
	MaxWait       = time.Hour               // maximum [ConsumeRequest.Wait]
	// MaxCap is the maximum of [TopicSpec.MaxInFlight] and [TopicSpec.MaxAckedAhead]. It bounds the
	// memory used by a lease table.
	MaxCap = metastore.MaxCap // 1,048,576
	// MaxDurableLeases is the maximum of [TopicSpec.MaxInFlight] with [TopicSpec.DurableLeases]. It
	// bounds the checkpoint that a move sends in one piece.
	MaxDurableLeases = 1 << 17
)

// outOfRange returns an ErrInvalid that names a field, its value and its range.
func outOfRange(field string, value any, allowed string) error {
	return invalidf("%v is %v, must be %s", phrase.Field(field), value, allowed)
}

// invalidf returns an ErrInvalid with a text as from [phrase.Sprintf].
func invalidf(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrInvalid, phrase.Errorf(format, args...))
}

// AnyPartition is the index of a [PartitionSelector] that is not pinned.
const AnyPartition = waitqueue.Any

// PartitionSelector selects the partition of a produce or a consume. With the zero value a produce
// is routed by key, or round-robin if it has none, and a consume reads from all partitions. Use
// [Pin] to select one partition.
type PartitionSelector = private.PartitionSelector

// Pin selects the partition with the given index, counted from 0. A request fails with [ErrInvalid]
// if its topic has no such partition. Pin(AnyPartition) is the zero value.
func Pin(index int32) PartitionSelector { return private.Pin(index) }

// Message is a message to produce. Topic and Payload are required.
type Message struct {
	Topic string
	// Partition pins the message to a partition; see [Pin]. Default: the hash of Key decides, or
	// round-robin if Key is empty. Under heavy load, a partition gets up to 128 in a row, for
	// at most 200 ms. In a topic with two partitions, it sometimes gets two such turns.
	Partition PartitionSelector
	Key       []byte // optional; at most MaxKey bytes
	Payload   []byte // 1 to MaxPayload bytes
	// Incarnation, if set, makes the produce fail with [ErrTopicChanged] unless it equals the
	// topic's current ID. Use it when the message was validated against that incarnation.
	Incarnation Incarnation

	// The fields below need a tracked topic, and fail the produce with [ErrNotTracked] otherwise.

	// ID is 1 to [MaxID] bytes of text. Default: a random UUID. Unless NoDedup is set, it makes the
	// produce idempotent: of the messages with equal ID, User, Key and Partition, only the first is
	// delivered, within the topic's deduplication window. Such a message is never rerouted, so it
	// waits while its partition is unavailable.
	ID      string
	NoDedup bool
	User    string // the scope of ID, so that producers cannot suppress each other's messages
	// Headers holds at most [MaxHeaders] entries of [MaxHeaderBytes] in total. Names consist of
	// [a-z0-9._-], and values are UTF-8 without control characters.
	Headers map[string]string
	// Attributes holds at most [MaxAttributes] entries with distinct names, in any order. Together
	// with the payload they take at most [MaxMessageBytes].
	Attributes []Attribute
	// Delay postpones the first delivery, counted from the return of the produce. It is at most
	// [MaxDelay], and less than the retention of the topic and of each of its children, if they
	// have [TopicSpec.Expire].
	Delay time.Duration

	messageInternals
}

// clone returns a copy of m that shares no memory with it.
func (m Message) clone() Message {
	m.Key = bytes.Clone(m.Key)
	m.Payload = bytes.Clone(m.Payload)
	m.Headers = maps.Clone(m.Headers)
	m.Attributes = slices.Clone(m.Attributes)
	m.Fields = bytes.Clone(m.Fields)
	return m
}

// check validates the message for the topic incarnation id.
func (m *Message) check(id base.Incarnation) error {
	switch {
	case m.Incarnation != "" && m.Incarnation != id:
		return ErrTopicChanged
	case len(m.Payload) == 0:
		return fmt.Errorf("%w: empty payload", ErrInvalid)
	case len(m.Payload) > MaxPayload:
		return fmt.Errorf("%w: payload is %d bytes, the limit is %d", ErrTooLarge, len(m.Payload), MaxPayload)
	case len(m.Key) > MaxKey:
		return fmt.Errorf("%w: key is %d bytes, the limit is %d", ErrTooLarge, len(m.Key), MaxKey)
	}
	return nil
}

// PartitionOfKey returns the partition that a non-empty key maps to: its 32-bit FNV-1a hash modulo
// partitions, which must be positive.
func PartitionOfKey(key []byte, partitions int32) int32 {
	h := fnv.New32a()
	h.Write(key)
	return int32(h.Sum32() % uint32(partitions))
}

// BatchError identifies the message that caused [Engine.ProduceBatch] to reject a batch. No message
// in the batch was stored.
type BatchError struct {
	Index int // of the message in the batch, from 0
	Err   error
}

func (e *BatchError) Error() string { return fmt.Sprintf("message %d: %v", e.Index, e.Err) }

// Unwrap returns e.Err.
func (e *BatchError) Unwrap() error { return e.Err }
