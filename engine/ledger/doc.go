// Package ledger tracks the open messages of one partition of a tracked topic: when each is due,
// and how often it has failed. Messages stay at their offsets and are never copied for a retry or a
// delay. A plain partition remembers the acks above its frontier; a ledger remembers the messages
// that are not settled yet, so one that stays open for a year holds back no other.
//
// This package is not a stable API.
//
//	log ─ intake ─► delayed ─ due ─► ready ─ Take ─► leased ─ ack ─► settled
//	     (the mark)  │ ▲  ▲                            │ │
//	           spill │ │  └───────── failure ──────────┘ └─ last failure ─► dying ─► settled
//	                 ▼ │ load                                                  forwarded
//	          runs on disk, sorted by due time
//
// A [Ledger] is a pure state machine: the caller provides the time, mutual exclusion and all I/O.
// Leases belong to package inflight, which calls the ledger through [inflight.Ledger]. [Journal],
// [WriteRun] and [Read] implement the files.
//
// # Invariants
//
//	L1  Each offset below the mark is settled or has exactly one entry, in memory or in a run. No
//	    offset at or above the mark has an entry. The mark never exceeds the high watermark.
//	L2  Each prefix of the journal is a state that the ledger once had, perhaps without its newest
//	    leases. Recovery takes as settled whatever the journal or consumer.ahead calls settled, so
//	    the two files need no write order.
//	L3  A run's contents and name are durable before the journal names it. It is removed only after
//	    a checkpoint that does not name it is durable.
//	L4  Nothing is appended to a journal after a failed write or sync, or by a later process. The
//	    next write is a checkpoint, which replaces the file.
//	L5  If the log ends below the mark, the ledger is cut durably before an offset is reused.
//	L6  At most twice [Options.Capacity] entries wait in memory, besides leased and dying ones,
//	    or [Share.Overflow] while spills fail, or [MaxOrdered] and a refill if they have keys. No
//	    entry is added while 65,536 are dying. Recalled entries come on top until the next spill.
//	L7  The end file covers only bytes of the journal that were durable. If they are not intact,
//	    the journal is damaged. A bad batch after them is a torn tail.
//	L8  An error text has at most 256 bytes. One is journaled only for a dying entry, or while there
//	    are fewer than an eighth of [Options.Capacity]. As many again are kept in memory only, and
//	    shared by about four times the capacity of entries. Runs hold none.
//	L9  Of the entries with one [Key], the lowest may be dying, in order. The next is ready, delayed
//	    or leased, unless it awaits its revival. All others are held, or were leased along with an
//	    earlier one. None is in a run.
//	L10 A batch may be put off while it would only add entries as the intake made them, and pass
//	    offsets that the frontier has passed too. The log and consumer.ahead then imply it.
//	L11 In a fair ledger, a due entry is in the line of its key, in a run, or waits for its key to
//	    be read. Lines are outside L6. They hold [MaxDue] entries, or [Share.Due] as it was when
//	    they grew. On top come a refill, those that were leased or delayed before, and 64 from each
//	    of at most 1,024 keyed runs.
//
// # Clock
//
// Times are milliseconds on the ledger's own clock, which starts at the wall clock and then follows
// the monotonic one. Each batch stores both readings, and [New] adds the wall time that has passed
// since, if positive. Only a wall clock that was set forward can therefore shorten a delay.
//
// # Files
//
//	ledger                   the journal: a checkpoint, then one batch per tick; see journal.go
//	ledger.end               how much of the journal is durable; see end.go
//	ledger-%016x.run         an immutable run; see run.go
//
// A run file that the journal does not name is garbage. Removing the journal is always safe: all
// messages above the frontier in consumer.ahead become open again, with their original delays.
//
// # Reading order
//
// ledger.go has the entries and their transitions. refill.go and spill.go move entries into and out
// of memory. durable.go has the leases that are stored, order.go the rule for ordered topics, and
// fair.go that for fair ones. state.go collects the changes that journal.go writes. named.go has
// what an operator can do.
package ledger
