// Package ledger decides which message of a partition is delivered next, in a tracked topic: one
// that has retries with backoff, delays or a dead-letter topic. It keeps an [Entry] for each open
// message, with the time at which the message is due and the number of its failures. The message
// stays at its offset in the log, and is never copied for a retry or a delay.
//
// A message is settled once it needs no further delivery, usually because it was acked, and is open
// until then. The frontier is the highest offset up to which all messages are settled. A plain
// partition stores its frontier and a bounded list of the acks above it, in the file
// consumer.ahead. One message that stays open for days would fill that list and stop the partition.
// A ledger lists the open messages instead, so one that stays open for a year holds back no other.
//
// This package is not a stable API.
//
// # The life of a message
//
//	log ─ intake ─► delayed ─ due ─► ready ─ Take ─► leased ─ ack ─► settled
//	     (the mark)  │ ▲  ▲                            │ │
//	           spill │ │  └───────── failure ──────────┘ └─ last failure ─► dying ─► settled
//	                 ▼ │ load                                                  forwarded
//	          runs on disk, sorted by due time
//
// The intake reads the log in order and makes an entry for each record. The mark is the first
// offset that the intake has not read. An entry waits in the delayed queue until it is due, and
// then in the ready queue, from which [Ledger.Take] hands it out for a lease. An ack removes the
// entry. A failure, which is a nack or an expired lease, queues it again after a backoff. After its
// last allowed failure the message is dying: it waits until the caller has forwarded it to the
// dead-letter topic.
//
// When too many entries wait in memory, a spill writes those that are due last to a run, an
// immutable sorted file. They are loaded again when they fall due. A refill is one step of the
// intake, or one load from a run.
//
// A [Ledger] is a pure state machine: the caller provides the time, mutual exclusion and all I/O.
// Leases belong to package inflight, which calls the ledger through [inflight.Ledger]. The caller
// stores the ledger in a journal, which starts with a checkpoint of the whole state. At regular
// intervals, called ticks, it appends a batch with the changes since the last one. [Journal],
// [WriteRuns] and [Read] implement the files.
//
// Two kinds of topic add rules for messages that share a key. An ordered topic delivers them in
// offset order, and a message that waits for an earlier one is held. A fair topic keeps the due
// messages of each key in a queue of their own, called a line, and serves the lines round-robin.
//
// # Invariants
//
//	L1  Each offset below the mark is settled or has exactly one entry, in memory or in a run. No
//	    offset at or above the mark has an entry. The mark never exceeds the log's high watermark.
//	L2  Each prefix of the journal describes a state that the ledger once had, except that it may
//	    lack the newest leases. Recovery treats an offset as settled if either the journal or
//	    consumer.ahead says so. The two files can therefore be written in any order.
//	L3  A run's contents and name are durable before the journal refers to the run. A run is removed
//	    only after a checkpoint that no longer refers to it is durable.
//	L4  Nothing is appended to a journal after a failed write or sync, or by a later process,
//	    because it is then unknown which of its bytes are durable. The next write is a checkpoint,
//	    which replaces the file.
//	L5  If recovery finds that the log ends below the mark, the entries beyond that end are removed
//	    durably before the log reuses an offset. Otherwise a new message would count as settled, or
//	    inherit the entry of a lost one.
//	L6  Memory is bounded. Not counting leased and dying entries, at most twice [Options.Capacity]
//	    entries wait in memory. While spills fail, the bound is [Share.Overflow]. In an ordered
//	    ledger it is [MaxOrdered] plus one refill. No entry is added while 65,536 are dying. Entries
//	    that [Ledger.BeginRecall] has fetched from a run may exceed the bound until the next spill.
//	L7  The end file covers only bytes of the journal that have been synced. A bad batch within
//	    those bytes is therefore damage, and a bad batch after them is a torn write.
//	L8  An error text has at most 256 bytes. The text of a dying entry is always journaled. That of
//	    another entry is journaled only while the journaled texts number less than an eighth of
//	    [Options.Capacity]. As many distinct texts again are kept in memory only, where about four
//	    times the capacity of entries can share them. Runs hold no texts.
//	L9  In an ordered ledger, consider the entries of one [Key] in offset order. The first few may
//	    be dying, and are forwarded in that order. The next one is ready, delayed or leased, unless
//	    it was dying and must wait to be revived (see awaitsRevival). Each later one is held, or was
//	    leased together with an earlier one. None is in a run.
//	L10 A batch may be put off while recovery can derive it from the log and consumer.ahead. That is
//	    the case if its only changes are new entries, still as the intake made them, and settled
//	    offsets that the frontier has passed.
//	L11 In a fair ledger, a due entry is in the line of its key, is in a run, or waits for its key
//	    to be read from the log. L6 does not count the lines. They hold at most [MaxDue] entries,
//	    and at most the [Share.Due] that applied when they grew. They may exceed that by one refill,
//	    by entries that were leased or delayed before, and by 64 entries from each of at most 1,024
//	    keyed runs (runs that were spilled from one line).
//
// # Clock
//
// A delay must not depend on a wall clock that can jump, but must also survive a restart. Times are
// therefore milliseconds on the ledger's own clock, which starts at the wall clock's reading and
// then follows the monotonic clock. Each batch stores the readings of both the ledger's clock and
// the wall clock. [New] resumes from the stored reading, and adds the wall time that has passed
// since, if that is positive. So only a wall clock that was set forward can shorten a delay.
//
// # Files
//
//	ledger                   the journal: a checkpoint, then one batch per tick; see journal.go
//	ledger.end               how much of the journal is durable; see end.go
//	ledger-%016x.run         an immutable run; see run.go
//
// A run file that the journal does not refer to is garbage. Removing the journal loses no message,
// but it undoes acks and failures: all messages above the frontier that consumer.ahead does not
// list become open again, with their original delays.
//
// # Reading order
//
//	ledger.go              the entries, and the clock that makes them due
//	lease.go, dying.go     a delivery and its outcomes; the way to the dead-letter topic
//	refill.go, spill.go    moving entries into and out of memory
//	state.go, journal*.go  collecting the changes, and writing them
//	durable.go             leases that are stored in the journal
//	order.go               ordered topics
//	scheduler.go           which due entry is delivered next
//	fair*.go, lines.go     fair topics
//	regroup.go             keeping searches by offset short
//	named.go               what an operator can do to a message
//	mirror.go              the journal of a replicated partition
//	quiet.go               how long a ledger can be left alone
//	share.go               dividing a node's memory among its ledgers
//	dedup.go               detecting repeated message IDs
package ledger
