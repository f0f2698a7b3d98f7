// Package routing defines how an engine sends commits to partitions on other nodes. The engine
// calls these interfaces and package cluster implements them.
package routing

import (
	"narad/internal/dispatch"
	"narad/internal/metastore"
	"narad/segment"
)

// Commit asks a partition to store records that were accepted before, here or on another node.
type Commit struct {
	At    dispatch.Address
	Epoch uint64 // of the assignment that the sender knows; 0: any
	// Records come from one ingress log. The partition leaves out each origin that it has.
	Records []segment.Record
	// Find stores nothing: the receipt only lists the records that the partition has.
	Find bool
	// Abandoned, if set, reports whether the sender has given up. Nothing is stored then.
	Abandoned func() bool
}

// Receipt is the answer to a [Commit].
type Receipt struct {
	segment.Receipt
	Awaited bool // consumers waited for the topic at the owner
}

// Owners is the way to the partitions of other nodes.
type Owners interface {
	// Reach reports whether the owner of a partition can be reached. It must not block.
	Reach(dispatch.Address) dispatch.Reach
	// Send passes a commit to the owner. Its errors are those of a [dispatch.Destination].
	Send(Commit) (Receipt, error)
}

// Cluster is the view that an engine has of its cluster.
type Cluster interface {
	Owners
	// Volume returns the name that assignments use for this data directory.
	Volume() string
	// Sure reports whether the node knows of every deletion and purge that was answered.
	Sure() bool
}

// AddressOf returns the address of a place, which is the same in all epochs.
func AddressOf(at metastore.Place) dispatch.Address {
	return dispatch.Address{Topic: at.Topic, Incarnation: at.Incarnation, Partition: at.Partition}
}
