// Package engine is the queue of one node. It takes messages from producers, keeps them on disk,
// and hands each message to one consumer at a time until a consumer acknowledges it. A program can
// embed the engine as a library: see [Open].
//
// # Terms
//
//	topic            a named queue. It is divided into partitions.
//	partition        an ordered log of messages in a directory of its own, topics/TOPIC/pNNNNN.
//	offset           the place of a message in its partition: 0, 1, 2 and so on.
//	high watermark   the next offset of a partition. Messages below it are visible to consumers.
//	ingress log      one log per node. Every produced message is written there first, whatever its
//	                 topic.
//	checkpoint       the place in the ingress log below which every message is stored elsewhere.
//	lease            the right of one consumer to a message, for the topic's visibility timeout.
//	lease table      the leases and acks of a partition, in memory (package inflight).
//	settled          an offset that no consumer will get again: it was acked, or its record is
//	                 damaged and was skipped.
//	frontier         the highest offset of a partition up to which all offsets are settled.
//	consumer state   the frontier, and the offsets that are settled above it.
//	incarnation      one life of a topic name. Deleting or purging the topic ends it; a new topic of
//	                 the same name is another incarnation, with an ID of its own.
//
// # The life of a message
//
//	producer                                                             consumer
//	   │ Produce                                               Consume ▲     │ Ack
//	   ▼                                                               │     ▼
//	┌─────────────┐  dispatcher  ┌───────────────┐        ┌─────────────┐  committer  ┌───────┐
//	│ ingress log │ ───────────► │ partition log │ ─────► │ lease table │ ──────────► │ files │
//	└─────────────┘              └───────────────┘        └─────────────┘             └───────┘
//
// Each step names the file of this package that performs it:
//
//  1. Produce (produce.go) checks the message, picks the partition and appends the message to the
//     ingress log (package wal). Producers that write at the same time share one fsync. Produce
//     returns when that fsync has returned. From here on the message survives a crash or a power
//     loss, but no consumer can get it yet.
//  2. The dispatcher (package dispatch) reads the message back from the ingress log and commits it
//     to its partition log (package segment): append, fsync, read back and verify, raise the high
//     watermark. Only then may the checkpoint of the ingress log pass the message. While a
//     partition takes no messages, they wait for it in a parked log. The dispatcher learns the
//     partition of each message from destination.go.
//  3. Consume (consume.go) reserves the lowest offset that is neither settled nor leased. The lease
//     table notes the lease with a nonce and an expiry. Only then does Consume read the record. A
//     request that finds nothing waits in the queue of its topic, and one task, the pump, serves
//     all these queues (pump.go).
//  4. Ack (ack.go) settles the offset if the receipt handle names a live lease. The frontier
//     advances over all settled offsets that follow it without a gap. A lease that ends without an
//     ack makes the message available to the next consumer.
//  5. The offset committer (package committer) writes the consumer state to the file
//     consumer.ahead: to the page cache every T, and to the disk every D (Options.CommitInterval).
//  6. After a crash, the first consume of a partition seeds its lease table from these files
//     (partition.go). Leases are not stored: a message that was leased is delivered again.
//  7. Retention (retention.go) removes old segments of a partition log, if the topic has a
//     retention.
//
// # Invariants
//
//	E1  A nil error of Produce comes after an fsync that covers the message (WAL-02, INV-03).
//	E2  The checkpoint never passes a message whose commit is not confirmed. Package dispatch has
//	    this invariant, E9, E11 and E12 in full.
//	E3  The engine reserves an offset before it reads the record, and delivers the record only
//	    while the lease lives (INF-10, CON-19).
//	E4  Each reservation ends as the answer to exactly one request, or is released (INV-18).
//	E5  The committer writes the state that the live lease table has at the time of the write
//	    (COM-37).
//	E6  A log that failed is closed and recovered from disk before it takes another commit
//	    (LOG-25).
//	E7  Each topic directory is marked with its incarnation, and the engine serves it for that
//	    incarnation only. The engine never removes a directory under the topic's name. It first
//	    sets the directory aside (MOV-09), or empties it in place where it cannot be renamed. A
//	    directory that may hold messages is removed only if the metastore is known to be newer
//	    than it; otherwise the engine keeps it (package topicdir).
//	E8  The memory of an incarnation is dropped after its directory was set aside, and before the
//	    name gets another directory. By then the committer has forgotten the incarnation, and no
//	    lease table seeded from the old directory is left (COM-38, COM-50, COM-51).
//	E9  A record of the ingress log is stored in the incarnation that it was accepted for, or
//	    nowhere. It is discarded only if the metastore durably lacks that incarnation.
//	E10 When nothing happens any more, no request waits for a message that can be handed out
//	    (INV-17). Every event that makes a message available wakes the pump: a commit, a nack, an
//	    expiry, a released reservation, room under a cap, a closed log, a request that joins.
//	    Requests of one queue are served in the order in which they joined it (INV-19).
//	E11 Between two starts, records of a partition are committed in the order of the ingress log.
//	E12 An accepted message is stored once.
//
// # The life of a topic
//
//	alive ──AlterTopic──► alive           retention and caps change at once; partitions can be added
//	      ──PurgeTopic──► a new incarnation of the same name and settings, in one step
//	      ──DeleteTopic─► gone
//
// Each change commits with one record of the metastore. A lone node makes the directories before
// the record (lifecycle.go). In a cluster the record comes first: each engine then follows its
// replica, and makes the directories of its own partitions (follow.go). The other partitions are
// known and not here (phase.go). Package topicdir has the crash-safety argument for both orders.
//
// A request that had found the old incarnation learns from the closed partition that it is gone,
// and looks the name up again. Lease tables live in queue states, which are keyed by topic
// name and partition (queuestate.go). So the old request can reserve an offset in the lease table
// of the successor. It then reads from its own closed log, fails, and releases the reservation
// (LOG-19).
//
// A partition that nobody has used for Options.IdleAfter is closed, log and lease table, as soon as
// its files hold everything that is in memory (idle.go).
//
// # Files, and the packages below this one
//
//	start, stop  engine.go options.go meta.go cleanmark.go             datadir gate openfiles
//	interface    aliases.go errors.go describe.go                      request view event
//	topics       topic.go lifecycle.go alter.go pendingchange.go       topicdir
//	             follower.go follow.go unserved.go
//	partitions   partition.go phase.go refused.go queuestate.go logs.go
//	produce      produce.go produce_batch.go ingress.go                diskspace
//	dispatch     destination.go commit.go
//	consume      consume.go batch.go scan.go take.go replay.go pump.go
//	leases       ack.go sweep.go
//	background   idle.go retention.go                                  retention age
//	cluster      source.go (for moves) tap.go (for children)
package engine
