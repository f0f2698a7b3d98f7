package event

import (
	"narad/internal/base"
	"narad/internal/metastore"
)

// Phase is the state of a partition on this node. Package engine draws the changes.
type Phase uint32

// The phases.
const (
	Awaited   Phase = iota // it belongs here, and its directory is not ready
	Serving                // it takes commits and acks, and gives leases
	Frozen                 // it is about to move: it takes acks only
	Sealed                 // its consumer state may have been handed over: it takes nothing
	Elsewhere              // another node owns it
	Retired                // its incarnation has ended
	Closed                 // the engine is closed
)

func (p Phase) String() string {
	return [...]string{"awaited", "serving", "frozen", "sealed", "elsewhere", "retired", "closed"}[p]
}

// HasFiles reports whether the log and the lease table may be open.
func (p Phase) HasFiles() bool { return p == Serving || p == Frozen || p == Sealed }

// Events about partitions that can or cannot be served.
type (
	// PartitionArrived reports that a node of a cluster begins to hold a partition, also at a
	// start.
	PartitionArrived struct {
		Key         base.Key
		Incarnation base.Incarnation
		Epoch       uint64
		Assignment  metastore.Assignment
	}
	// PartitionLeft reports that a partition was closed because another volume has got it.
	PartitionLeft struct {
		Key         base.Key
		Incarnation base.Incarnation
		Epoch       uint64 // the last one here
	}
	// PhaseChanged reports that a partition was frozen, sealed or thawed.
	PhaseChanged struct {
		Key         base.Key
		Incarnation base.Incarnation
		To          Phase
		Epoch       uint64
	}
	// FollowFailed reports that directories could not be brought in step with the metastore. The
	// engine retries.
	FollowFailed struct{ Err error }
	// PartitionRefused reports a partition that cannot be served, once for each reason.
	PartitionRefused struct {
		Key base.Key
		Err error
	}
	// PartitionServed reports that a refused partition is served again.
	PartitionServed struct{ Key base.Key }
	// TopicRefused reports a topic that cannot be served, once for each reason.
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
