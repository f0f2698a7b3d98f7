// Package base defines the types that identify partitions, messages and leases. Every layer uses
// them, from the file formats to the wire protocol.
//
// [Offset], [Seq] and [Nonce] are not assignable to each other, nor is a topic name to an
// [Incarnation], so calls with swapped arguments do not compile.
package base

import (
	"strconv"
)

// Key identifies a partition by topic name and index. It does not change when the topic is purged.
type Key struct {
	Topic     string
	Partition int32
}

// String returns "topic/partition".
func (k Key) String() string { return k.Topic + "/" + strconv.Itoa(int(k.Partition)) }

// Incarnation identifies a topic from its creation or a purge until the next purge or its deletion.
// It consists of 16 lowercase hexadecimal digits.
type Incarnation string

// Nonce distinguishes a lease from all other leases of the same message. It is positive.
type Nonce int64

// Offset is a record's position in a partition log. It is an alias because offsets are routinely
// added to counts.
type Offset = int64

// Seq is a record's sequence number in a WAL. It is an alias for the same reason as [Offset].
type Seq = uint64
