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
//	endings.editing     changes to the stored endings
//	queueState.openMu   opening and closing; several are taken in partition order
//	a tracker's locks   see tracked.go
//	queueState.naming   changes to the directory's entries
//	queueState.mu       the lease table, the ledger and the phase
//
// A leader's tenure.mu also comes between openMu and queueState.mu. All but queueState.mu are held
// across I/O. None is held when a call returns, except during a [Retirement].
//
// # Files
//
// A plain topic with one copy needs only these files. Read them first, and in this order:
//
//	partition.go    opening and closing the log and the lease table
//	queuestate.go   the lease table's locks, which outlive an incarnation
//	phase.go        when a partition may be served
//	commit.go       a record is stored
//	take.go         it is leased; replay.go reads it without a lease
//	ack.go          it is settled; sweep.go expires the leases that are not
//	durability.go   the ack reaches the disk
//	retention.go    the record is removed
//	lifecycle.go    the topic is edited, purged or deleted
//	shared.go       what the partitions of a node have in common
//
// Every other file is named after its subject. Where a file has the bare name, start with it.
//
//	tracked*     the ledger of a tracked topic: retries, delays, order, fairness, dead letters
//	lease*       leases that are offered first, or stored, and their receipts
//	dedup*       dropping the repeats of an idempotent message
//	throttle*    a topic's limits on concurrency and rate
//	operator*    pausing a topic; listing its open messages, and acting on them
//	endings*     recording the messages that are settled without an ack
//	retention_*  keeping unsettled jobs past their retention; counting what would expire
//	reclaim*     removing the segments of acked messages
//	compact*     shrinking the segments that cannot be removed yet
//	replica*     a partition with three copies
//	scrub*       the search for damage
//	fanout*      what child topics need from their parent; settling what they have copied
//	move         handing a partition to another node
//	idle         closing a partition that is not in use
//	refused      skipping a partition whose files cannot be used
//	stats        describing a partition, even a closed one
//	alarms       the task that requests jobs at given times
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
//   - to store records: [Partition.Commit], [Partition.IsLogOpen], or with replicas
//     [Partition.Proposal], [Shared.Groups], [Hurry], [Shared.AwaitProposed]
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
//   - to finish the messages of a fanout-only topic: [Partition.SettleCopied]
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
//     [Partition.WaitingKeys], [Partition.Startable], [Shared.QueueStates]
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
