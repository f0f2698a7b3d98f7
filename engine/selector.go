package engine

import "narad/internal/waitqueue"

// AnyPartition is the index of a [PartitionSelector] that is not pinned.
const AnyPartition = waitqueue.Any

// PartitionSelector selects the partition of a produce or a consume. With the zero value a produce
// is routed by key, or round-robin if it has none, and a consume reads from all partitions.
type PartitionSelector struct {
	offset int32 // from AnyPartition, so that the zero value is not partition 0
}

// Pin selects the partition with the given index, counted from 0. A request fails with [ErrInvalid]
// if its topic has no such partition. Pin(AnyPartition) is the zero value.
func Pin(index int32) PartitionSelector { return PartitionSelector{index - AnyPartition} }

// Pinned reports whether s selects a single partition.
func (s PartitionSelector) Pinned() bool { return s.offset != 0 }

// Index returns the selected partition, or AnyPartition.
func (s PartitionSelector) Index() int32 { return s.offset + AnyPartition }
