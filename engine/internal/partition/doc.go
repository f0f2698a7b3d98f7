// Package partition implements one partition of a topic: its log, its lease table, the ledger of a
// tracked topic, the replica of a replicated one, and their background tasks.
//
// A partition appends records to its log, leases them to consumers, makes their acks durable, and
// finally frees their disk space. Acks are applied in memory and saved on a timer, so a crash can
// cause a message to be delivered again. The rules in this package ensure that it cannot cause one
// to be skipped.
//
// A partition does not import the engine. It sees its node through [Host] and its topic through
// [Topic]. What all partitions of a node have in common is in [Shared]. Methods are safe for
// concurrent use, unless they say otherwise.
//
// # Terms
//
// Package engine defines the basic terms, such as frontier, settled and incarnation, and the
// invariants E1 to E12. The ledger's invariants L1 to L11 are in package ledger, and those of
// replicas, R1 to R8, in replica.go. IDs such as LOG-19 refer to docs/requirements.md. The comments
// here also use these terms:
//
//	open message   a message that is not settled
//	committer      the task that writes the lease tables to consumer.ahead (package committer)
//	pump           the task that hands messages to the consumers that wait for one
//	clean mark     the file, written by a graceful shutdown, that says where each log ended
//	epoch          the version of a partition's assignment to a node
//	move           the transfer of an unreplicated partition to another node, the target
//	origin         the sender and sequence number of a record, by which a resend is recognized
//	fan-out        copying a parent topic's records to its children; each link has a cursor
//	tombstone      what compaction leaves of a settled record: it has no payload
//
// In a tracked topic:
//
//	ledger         the state of each open message: when it is due, and how often it has failed
//	intake         reading new records from the log to give them entries in the ledger
//	mark           the offset that the intake has reached
//	journal        the ledger's file: a checkpoint of its state, followed by batches of changes
//	run            an immutable file of ledger entries that were spilled from memory
//	dying          waiting to be forwarded to the dead-letter topic
//	stored lease   a lease that is in the journal, and so survives a restart or a failover
//
// # Locks
//
// Only this package takes a partition's locks, in this order:
//
//	queueState.openMu   opening and closing; several are taken in partition order
//	a tracker's locks   see tracked.go
//	queueState.naming   changes to the directory's entries
//	queueState.mu       the lease table, the ledger and the phase
//
// A leader's tenure.mu also comes between openMu and queueState.mu. All but queueState.mu are held
// across I/O. None is held when a call returns, except during a [Retirement].
//
// # Reading order
//
// partition.go opens and closes a partition, and phase.go says when it may be served. Follow a
// message through commit.go, take.go, ack.go and durability.go. Tracked topics begin in tracked.go,
// replicated ones in replica.go, limits in throttle.go and fair.go, and the removal of messages in
// retention.go and reclaim.go. The search for damage is in scrub.go.
//
// # The calls, by caller
//
// Every caller:
//   - what and where it is: [Partition.Index], [Partition.Address], [Partition.Phase],
//     [Partition.Here]
//   - whether its files can be used: [Partition.NoteOutcome], [Partition.RefusedNow],
//     [Partition.IsRefused], [IsRefusal], [IsTransient]
//
// The dispatcher and direct produces:
//   - to store records: [Partition.Commit], or with replicas [Partition.Proposal], [Shared.Groups],
//     [Hurry], [Shared.AwaitProposed]
//   - to deduplicate: [DedupOf], [Partition.FindOriginals]
//
// A consume:
//   - to choose a partition: [Partition.Open], [Partition.OpenFilled], [Partition.Available],
//     [Partition.Head], [OldestOf]
//   - to lease: [Partition.Take], [Partition.TakeAfter]
//   - to respond: [Partition.StillLeased], [Partition.OfferAll],
//     [Partition.NoteConsumer], [Partition.Release]
//   - to wait for dead letters: [Shared.Forwarding], [Shared.FlushForwards]
//
// The holder of a lease: [Partition.Apply], [Partition.ApplyReceipt].
//
// An operator: [Partition.List], [Partition.ActOn].
//
// Fan-out and replays, which take no leases:
//   - to read: [Shared.WatchLogs], [Partition.OpenLog], [Partition.Replay], [OriginalOf]
//   - to keep their place: [Partition.InDirectory], [Partition.SaveCursors], [AppendFeeds],
//     [Shared.WatchHandovers]
//
// The catalog of topics:
//   - as topics change: [Shared.NewPartition], [Partition.ApplySettings], [BeginRetirement]
//   - to apply their limits: [Shared.NewThrottle], [Partition.JoinThrottle]
//   - as directories come and go: [Partition.Serve], [Partition.Vacate], [Partition.ForgetLog],
//     [Partition.Refuse]
//
// The cluster:
//   - to move a partition: [Partition.Permit], [Partition.Manifest], [Partition.StopServing],
//     [Partition.HaltedIn]
//   - to replicate it: [Shared.AttachGroups], [Shared.Replica], [Partition.HoldsReplica]
//
// Statistics:
//   - without opening anything: [Partition.View], [Partition.CommittedAt], [Partition.Blockers],
//     [Partition.WaitingKeys], [Shared.QueueStates]
//   - from the files: [Partition.LoadStats], [Partition.Status], [Partition.Stats],
//     [Partition.Count], [Partition.CountExpired], [Partition.OldestReturned]
//
// The engine itself:
//   - to open: [NewShared], [Shared.AttachMetastore], [Partition.ExpectEnd],
//     [Shared.StartCommitter], [Partition.Resume], [Shared.StartLedgers], [StartRetention],
//     [NewReclaimer], [NewScrubber]
//   - on a timer: [Partition.Sweep], [Shared.SweepQueueStates], [Partition.TrimIfQuiet],
//     [Partition.CloseIfUnused], [Partition.HasKeptSegments]
//   - on a disk that is short of space: [Partition.TrimNow], [Partition.TrimClosed]
//   - to close: [Shared.HasOffers], [Shared.StopLedgers], [Partition.Close], [Partition.LogEnd]
package partition
