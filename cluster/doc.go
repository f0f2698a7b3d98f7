// Package cluster combines the engines of several nodes into one queue. A [Node] accepts any
// request. It serves its own partitions from its engine and forwards the rest to their owners.
//
// Each partition has one owner, and by default messages are not replicated. Topics, users, members
// and assignments live in the metastore, which every node replicates. Messages therefore keep
// flowing without a quorum, but metadata changes need one. The partitions of a replicated topic
// belong to groups instead (package group), and each is owned by its group's leader.
//
// This package is not a stable API.
//
// # Invariants
//
//	C1  A delete or purge returns nil only after every member has applied it or is marked dead. A
//	    create waits in the same way for the deletion of an earlier topic with that name.
//	C2  A member's membership lease expires before the leader can mark it dead. The lease lasts
//	    25 s from sending a heartbeat, provided that the member has applied the version in the
//	    response. The leader waits 30 s.
//	C3  A node reports a topic as missing only after the leader has confirmed it.
//	C4  Marking members dead always leaves a majority of the voters alive.
//	C5  An ack that fails with ErrUnavailable was not applied, and never will be.
//	C6  A member is removed only if it owns no partition and has no seat in a group. A live member
//	    must also have dispatched all its messages.
//	C7  No decision compares the clocks of two nodes.
//
// # Reading order
//
// node.go assembles the parts. A message passes through produce.go, commit.go, consume.go and
// ack.go. heartbeat.go and controller.go are the two sides of membership, and planner.go decides
// which partitions move. For replicated topics, seats.go decides where the groups are, groups.go
// runs them, machine.go joins them to the engine, and leaders.go routes to them.
package cluster
