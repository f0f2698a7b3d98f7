// Package base has the types that name a partition, a message or a lease. Every layer uses them,
// from the files to the frames between nodes.
//
// An [Offset], a [Seq] and a [Nonce] cannot be assigned to each other, and the name of a topic
// cannot be assigned to an [Incarnation]. So a call with swapped arguments does not compile.
package base

import "strconv"

// Key names a partition by the name of its topic. It stays the same when the topic is purged.
type Key struct {
	Topic     string
	Partition int32
}

// String returns "topic/partition".
func (k Key) String() string { return k.Topic + "/" + strconv.Itoa(int(k.Partition)) }

// Incarnation names one life of a topic, from its creation or a purge to the next purge or its
// deletion. It has 16 lower-case hexadecimal digits.
type Incarnation string

// Nonce distinguishes a lease from all other leases of the same message. It is above 0.
type Nonce int64

// Offset is the number of a record in a partition log. Offsets are added to counts all the time, so
// the type is an alias.
type Offset = int64

// Seq is the number of a record in an ingress log. It is an alias for the same reason as [Offset].
type Seq = uint64
