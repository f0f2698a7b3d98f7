// Package cluster makes one queue of the engines of several nodes. A [Node] takes any request. It
// serves its own partitions with its engine, and calls the owner for all others.
//
// Each partition has one owner, and messages are not replicated. Topics, users, members and
// assignments are in the metastore, of which each node has a replica. So messages flow without a
// majority of the nodes, and changes need one.
//
// # Invariants
//
//	C1  A delete or purge returns nil only after each member has acted on it or is marked dead. A
//	    create waits in the same way for the end of an earlier topic of that name.
//	C2  A member is unsure before the leader can mark it dead. It is sure for 25 s after it sent a
//	    heartbeat, if it has acted on the version in the answer. The leader waits for 30 s.
//	C3  A node reports a topic as missing only after the leader has confirmed that.
//	C4  Dead marks always leave a majority of the voters alive.
//	C5  An ack that fails with ErrUnavailable was not applied, and never will be.
//	C6  A member is removed only if it owns no partition. A live member must also have dispatched
//	    all its messages.
//	C7  No decision compares the clocks of two nodes.
//
// # Files
//
//	start, stop  node.go errors.go events.go
//	members      heartbeat.go (each node) controller.go (the leader) status.go removed.go
//	placement    planner.go (chooses moves) moves.go decommission.go
//	topics       topics.go follow.go (waits for replicas) survey.go
//	produce      produce.go
//	acks         ack.go ackqueue.go (the acks for one owner)
package cluster
