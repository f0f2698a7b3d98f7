package event

import (
	"narad/internal/base"
	"narad/internal/metastore"
)

// Phase is the state of a partition on this node. engine/internal/partition/phase.go has the
// transition diagram.
type Phase uint32

// Values of Phase. The engine relies on Serving < Frozen < Sealed.
const (
	Awaited   Phase = iota // assigned here, but its directory is not ready
	Serving                // accepts commits and acks, and grants leases
	Frozen                 // about to move; accepts only acks
	Sealed                 // its consumer state may have been handed over; accepts nothing
	Elsewhere              // owned by another node
	Retired                // its incarnation has ended
	Closed                 // the engine is closed
)

func (p Phase) String() string {
	return [...]string{
		Awaited:   "awaited",
		Serving:   "serving",
		Frozen:    "frozen",
		Sealed:    "sealed",
		Elsewhere: "elsewhere",
		Retired:   "retired",
		Closed:    "closed",
	}[p]
}

// HasFiles reports whether the log and the lease table may be open.
func (p Phase) HasFiles() bool { return p == Serving || p == Frozen || p == Sealed }

// Partition and topic availability events.
type (
	// PartitionArrived reports that a cluster node has started serving a partition, including at
	// startup.
	PartitionArrived struct {
		Key         base.Key
		Incarnation base.Incarnation
		Epoch       uint64
		Assignment  metastore.Assignment
	}
	// PartitionLeft reports that a partition was closed because it was assigned to another volume.
	PartitionLeft struct {
		Key         base.Key
		Incarnation base.Incarnation
		Epoch       uint64 // its last epoch on this node
	}
	// PhaseChanged reports that a partition was frozen, sealed or thawed.
	PhaseChanged struct {
		Key         base.Key
		Incarnation base.Incarnation
		To          Phase
		Epoch       uint64
	}
	// FollowFailed reports that directories could not be reconciled with the metastore. The engine
	// retries.
	FollowFailed struct{ Err error }
	// PartitionRefused reports a partition that cannot be served, once per distinct cause.
	PartitionRefused struct {
		Key base.Key
		Err error
	}
	// PartitionServed reports that a refused partition is served again.
	PartitionServed struct{ Key base.Key }
	// TopicRefused reports a topic that cannot be served, once per distinct cause.
	TopicRefused struct {
		Topic metastore.Topic
		Err   error
	}
	// TopicServed reports that a refused topic is served again.
	TopicServed struct{ Topic metastore.Topic }
)

func (PartitionArrived) IsEvent() {}
func (PartitionLeft) IsEvent()    {}
func (PhaseChanged) IsEvent()     {}
func (FollowFailed) IsEvent()     {}
func (PartitionRefused) IsEvent() {}
func (PartitionServed) IsEvent()  {}
func (TopicRefused) IsEvent()     {}
func (TopicServed) IsEvent()      {}
