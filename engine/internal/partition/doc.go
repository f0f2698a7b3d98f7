// Package partition implements one partition of a topic: its log, its lease table, the ledger of a
// tracked topic, the replica of a replicated one, and their background tasks. Package engine
// defines the terms and the invariants E1 to E12.
//
// A partition does not know the engine. It sees its node through [Host] and its topic through
// [Topic], and has the rest in common with the node's other partitions, in [Shared]. Its methods
// are safe for concurrent use, unless they say otherwise.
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
// All but the last are held across I/O. None is held when a call returns, except during a
// [Retirement].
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
// The holder of a lease: [Partition.Apply], [Partition.ApplyReceipt], [StrandablePause].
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
//     [Partition.Count], [Partition.CountExpired]
//
// The engine itself:
//   - to open: [NewShared], [Shared.AttachMetastore], [Partition.ExpectEnd],
//     [Shared.StartCommitter], [Partition.Resume], [Shared.StartLedgers], [StartRetention],
//     [NewReclaimer], [NewScrubber]
//   - on a timer: [Partition.Sweep], [Shared.SweepQueueStates], [Partition.TrimIfQuiet],
//     [Partition.CloseIfUnused]
//   - on a disk that is short of space: [Partition.TrimNow], [Partition.TrimClosed]
//   - to close: [Shared.HasOffers], [Shared.StopLedgers], [Partition.Close], [Partition.LogEnd]
package partition
