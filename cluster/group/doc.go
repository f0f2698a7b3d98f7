// Package group runs the Raft groups that keep the copies of replicated topics. A cluster has
// [Count] groups, and a node holds at most one replica of each. The Raft algorithm is etcd's
// library. This package adds the storage, the messaging, the election timer, membership changes,
// and the repair of replicas. Entries are opaque to it: a [StateMachine] gives them their meaning,
// and a [Placement] says which members of the cluster should hold a group.
//
// This package is not a stable API.
//
// # The path of an entry
//
// [Node.Propose] forwards an entry to the group's leader. There, [StateMachine.Sequence] may
// complete or reject it, and Raft appends it. Each replica writes it to a write-ahead log (WAL)
// that all groups on the node share. Once a majority has synced it, the proposal succeeds. Each
// replica then applies the entry to its state machine. Every few seconds the state machine syncs
// its own files, and only after that may the WAL drop the entry.
//
// # Terms
//
//   - A seat is a member's place in a group, as the placement assigns it.
//   - The base of a log is the position up to which the state machine is durable. A restart
//     replays the entries after it. The tail is the entries that the state machine has synced, but
//     that stay in memory for slow followers.
//   - A witness is a short summary of the state machine at a sync. It is stored with the base, so
//     that a restart notices if the state machine's files are older than the base.
//   - The state of a state machine consists of parts (in Narad, partitions). A replica is damaged
//     if a part is missing, corrupt or older than the witness.
//   - A fill copies the state from another replica, the source. It takes the place of the data in
//     a Raft snapshot. A mend is a smaller repair, which fetches only what is damaged.
//   - A replica is current if it responds, is healthy and is less than a second behind. It is unfit
//     if it cannot write or apply entries, and reluctant if it asks not to be made the leader.
//   - A leadership is the period in which the state machine of the Raft leader serves clients. A
//     handover is a graceful transfer of it.
//   - A group that has lost its majority for good is stranded by an operator: its replicas stop.
//     The best of them, the survivor, then founds the group again. Each founding begins a new
//     lineage, which is a Raft history of its own. The first lineage is number 1.
//
// # Tasks
//
// One mutex guards all Raft state, and Raft has no task of its own. Whichever task brings an input
// (a proposal, a frame from a peer, a tick or a finished write) steps Raft. When that task unlocks,
// it sends each peer one frame with the messages of all groups.
//
// The write task appends to the WAL for all groups, so that they share each sync. Each group has an
// apply task, which calls its state machine. The timer task ticks every 100 ms. Nothing runs, and
// no file is created, before [Node.Start].
//
// # Invariants
//
//	G1  A proposal succeeds only once it is committed, and by at least two voters. It is retried
//	    only while it is known to be in no log, because a retry could otherwise store it twice.
//	G2  A vote, or an acknowledgement of entries, is sent only after the WAL has synced that vote
//	    or those entries.
//	G3  A state machine starts to serve as the leader only after it has applied the leader's whole
//	    log, which ends with an entry of the leader's own term. Entries are appended in the order
//	    in which the state machine has sequenced them.
//	G4  The WAL holds every entry above a replica's base. The base advances only to an index that
//	    the state machine has applied and synced, or directly after a fill. It is stored together
//	    with the state machine's witness of that sync.
//	G5  A snapshot carries no data. Raft sees a snapshot only after the state machine has been
//	    filled and synced. The source must have applied at least up to the snapshot, and at least
//	    as much as the replica that it fills. From the start of a fill until a fill succeeds,
//	    nothing is applied, even across a restart. A damaged replica is still a source for its
//	    intact parts. A survivor has no source left. If it is damaged, it gives up the damaged
//	    data, and applies only the records in its entries (see StateMachine.ApplyRecords).
//	G6  A Raft ID is drawn at random, and is stored in the replica's log before any other node
//	    learns it. A replica that may have lost any part of its log never uses that ID again,
//	    because it could contradict its own votes and acknowledgements. Messages for another ID or
//	    lineage are dropped.
//	G7  A replica that cannot write or apply hands over its leadership, does not campaign and
//	    accepts no entries. It still votes. As an exception, a replica that waits for a fill does
//	    campaign or accept entries if the group could not otherwise provide a source for that fill.
//	    A replica whose disk is only short of space, or latched (see Options.Latched), prefers not
//	    to lead.
//	G8  Membership changes by one replica at a time. No change follows an older placement than the
//	    previous change did. A group counts as converged only when every voter would still know
//	    the final configuration after a restart.
//	G9  All randomness comes from the Env, so that the simulator can repeat a run. The library's
//	    election timer draws from crypto/rand. So only leaders are ticked, and this package decides
//	    when a follower campaigns.
//	G10 If a leader's timer stands still for so long that its followers campaign, as in a frozen
//	    process, there may be a new leader. The leadership is then in doubt, and serves nothing,
//	    until it commits an entry that it has appended afterwards. A Raft leader whose leadership
//	    has not begun yet must commit such an entry too, before it begins.
//	G11 A state is never deleted to make room for another. It is set aside instead. In the first
//	    lineage, Raft guarantees that the source of a fill has everything that the old state had.
//	    So the old state is removed after the fill, or sooner if the fill needs its space and two
//	    other voters are current. In a later lineage, the survivor may have lacked some data. So
//	    the old state is left for an operator, along with the entries that it had not synced. The
//	    same goes for the old state on a volume that was restored from a backup.
//	G12 A member that has failed is handed the leadership only after it has stayed healthy for a
//	    probation period, or if the leader must go and no other member can take over.
//	G13 If the leader's log contradicts what a replica knows to be committed, the replica reports
//	    that. It saves its entries and its state for an operator before it follows that leader.
//	G14 A node accepts only as many entries as its reserve of disk space lets it store and apply,
//	    so that a disk that fills up stops no group. If a group goes on accepting records although
//	    one follower's disk is full, that follower falls behind before it has used up its reserve.
//
// # Reading order
//
// api.go has the contracts, and node.go the node's life cycle. A proposal goes through propose.go,
// replica.go (Raft), store.go (the WAL) and apply.go. timer.go and probation.go have elections and
// handovers. fill.go has catch-up and repair, and turn.go schedules the repairs that can wait.
// placement.go has the life cycle of a replica, members.go the changes of a configuration, and
// survivor.go the recovery from a lost majority. progress.go and diverged.go detect lost entries,
// and kept.go saves entries for an operator. space.go handles full disks. peer.go sends and
// receives frames, and format.go has the encodings of the WAL and the wire.
package group
