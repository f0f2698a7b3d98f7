// Package group replicates the logs of [Count] replica groups with etcd's Raft library. Entries are
// opaque: a [StateMachine] gives them their meaning, and a [Placement] says which members should
// hold a group.
//
// This package is not a stable API.
//
// # Tasks
//
// One mutex guards all Raft state. The task that brings an input (a proposal, a frame, a tick or a
// finished write) steps Raft, and posts one frame to each peer as it unlocks. One task appends for
// all groups to a shared WAL, so that they share a sync. One task per group calls the state
// machine. Nothing runs, and no file exists, before [Node.Start].
//
// # Invariants
//
//	G1  A proposal succeeds only once it is committed, by at least two voters. It is tried again
//	    only while it is known to be in no log.
//	G2  A vote or an acknowledgement is sent only after the sync of what it vouches for.
//	G3  A state machine leads only after it has applied the leader's whole log, which ends with an
//	    entry of the leader's term. Whatever it sequences is appended in that order.
//	G4  The WAL holds every entry above a replica's base. The base advances only to an index that
//	    the state machine has applied and synced, or directly after a fill. It is stored with the
//	    state machine's witness of that sync.
//	G5  A snapshot has no data. Raft sees it only after the state machine has been filled, from a
//	    replica that has applied at least as much, and synced. Nothing is applied between the start
//	    of a fill and the end of a successful one, even across a restart. A damaged replica is
//	    still a source for its intact parts. A survivor has no source left: it gives up what is
//	    damaged, and applies only the records of its entries.
//	G6  A Raft ID is drawn at random, and stored in the log that it names before anyone learns it.
//	    A replica that may have lost any part of that log never uses the ID again. Messages for
//	    another ID or lineage are dropped.
//	G7  A replica that cannot write or apply hands over, does not campaign and accepts no entries.
//	    It still votes. One that waits for a fill does either if the group could not otherwise
//	    provide a source. One that is only short of space, or latched, prefers not to lead.
//	G8  Membership changes by one replica at a time, never following a placement older than the
//	    last change did. A group has converged only when every voter would still know the
//	    configuration after a restart.
//	G9  All randomness comes from the Env. The library's election timer draws from crypto/rand, so
//	    only leaders are ticked and this package decides when to campaign.
//	G10 A leadership whose timer has stood still until the followers campaign is in doubt until it
//	    commits an entry that it appended afterwards. None begins before that either.
//	G11 A state is never deleted to make room for another, but set aside. It is removed after a fill
//	    in the first lineage, where Raft guarantees that the source had all of it, or sooner if the
//	    fill needs its space and two other voters are current. The survivor that began a later
//	    lineage may have lacked some, so the state is then left for an operator, along with the
//	    entries that it had not synced. So is the state of a restored volume.
//	G12 A member that has failed is handed the leadership only once it has stayed well, or if the
//	    leader must go and no other can take it.
//	G13 A replica whose leader contradicts what it knows to be committed reports that, and leaves
//	    its entries and its state for an operator before it follows.
//	G14 A node accepts only as many entries as its reserve of disk space lets it store and apply. So
//	    a disk that fills up stops no group. A full follower whose group goes on accepting records
//	    falls behind before it has used that reserve.
//
// # Reading order
//
// api.go has the contracts. A proposal goes through propose.go, replica.go (Raft), store.go (the
// WAL) and apply.go. timer.go and probation.go have elections and handovers, and fill.go catch-up.
// placement.go has the life of a replica, members.go the changes of a configuration, and
// survivor.go the recovery from a lost majority. progress.go and diverged.go notice lost entries.
// space.go is about full disks. format.go has the bytes of the WAL and the wire.
package group
