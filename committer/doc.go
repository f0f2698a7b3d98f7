// Package committer persists consumer progress. For each partition it stores a frontier, at or
// below which every offset is settled and will not be delivered again, and the offsets acked above
// it. It knows nothing about leases.
//
// One background task does all the writing. It reads state from the live lease tables through a
// callback, so nothing is written for a partition whose table is gone.
//
//	c, err := committer.Start(e, options)
//	c.Dirty(key)    // after each ack; the next tick writes the partition's state
//	c.Forget(key)   // after dropping the lease table
//	err = c.Close() // makes everything durable
//	s, report, err := committer.Recover(dir, identity, hw) // on restart
//
// # Timing
//
//   - Every tick T ([Options.Tick], 100 ms), each changed partition gets a new record in its
//     consumer.ahead file. The record is in the page cache and survives a process crash.
//   - Every durability interval D ([Options.Interval], 1 s), each changed partition is synced once
//     and then survives a power loss. This is called a writeout. Writeouts are staggered: each runs
//     on the tick that the partition's hash selects, or once its oldest write has waited D.
//     [Committer.Hurry] brings one forward.
//   - At most every 30 s, starting 30 s after the prime, the frontier is copied to consumer.offset
//     for operators and older releases. That yields to the writeouts.
//
// consumer.offset is not synced while its partition is busy. It is synced after 30 s without a
// change, and by Close.
//
// # Partition states
//
//	          Dirty              prime           window write
//	unknown ────────► not primed ─────► idle ───────────────────► unsynced
//	                    │     ▲           ▲                          │
//	                    └─────┘           └──────── writeout ────────┘
//	              failed: next tick             (sync; the slots swap roles)
//
//	idle                                      the descriptor may be closed for another partition
//	any state, directory gone or replaced ──► abandoned: nothing is written until Forget
//	any state, Forget                     ──► unknown
//
// Priming makes the file that is already on disk durable, so that later writes can rely on it. If a
// tick's primes are slow, the task runs several together and waits for them.
//
// # Invariants
//
//	C1  A record holds only settled offsets, all from one snapshot of the live lease table
//	    (COM-18, COM-63).
//	C2  One of the two slots in consumer.ahead is the anchor: it holds the newest record known to
//	    be durable and is never written. Ticks write the other slot, the window. They swap roles
//	    exactly when a sync that began after the last window write succeeds (COM-13 to COM-16).
//	C3  No window is written until the prime has made the newest record and the file's directory
//	    entry durable (COM-20 to COM-25).
//	C4  Writes go only to files opened within the primed directory while its path still resolved
//	    to it. The committer never creates a directory (COM-40 to COM-45).
//	C5  Once Forget returns, no earlier snapshot is written (COM-39).
//	C6  A descriptor is evicted only when everything written through it is durable (COM-34).
//	C7  A partition that fails stays dirty, and does not affect the others (COM-62).
//
// # consumer.ahead
//
// The file has two slots of 4096 bytes. Each is either all zeros or one little-endian record:
//
//	offset size
//	     0    4 magic "NAAH"
//	     4    1 version, 2
//	     5    1 payload encoding: 1 bitmap, 2 runs
//	     6    2 zero
//	     8    8 identity of the partition and incarnation, supplied by the caller
//	    16    8 sequence number, from 1; the valid slot with the higher one wins
//	    24    8 frontier, inclusive; -1 if nothing is settled
//	    32    4 number of offsets in the payload, at most 1<<20
//	    36    4 payload length in bytes, at most 4052
//	    40    4 CRC-32C over bytes 0 to 39 and the payload
//	    44      payload
//
// Only the record is written, zero-padded to a sector boundary. Any bytes left after it by an
// older, longer record are ignored.
//
//	bitmap  Bit i, counting from the least significant bit of the first byte, stands for offset
//	        frontier+1+i. The last byte is nonzero. A bitmap spans 32,416 offsets, so the default
//	        caps of 1024 + 1024 always fit.
//	runs    Pairs of uvarints: how many offsets to skip, then how many are settled. The first skip
//	        starts at frontier+1, and each later one at the end of the previous run.
//
// The writer picks the shorter encoding. If neither can hold all the offsets, it picks the one that
// holds more of the lowest (COM-36). These constants are frozen; changing one requires a new
// version.
//
// A copy installed by a partition move may contain only slot 0. The missing part of a short file
// reads as zeros.
//
// # consumer.offset
//
// The file holds the frontier as 8 big-endian bytes, overwritten in place with a single-sector
// write. It counts as absent if it has any other size or holds a value below -1. A missing or
// wrongly sized file is replaced via consumer.offset.tmp, because a size that became durable before
// the contents would read as frontier 0. The file has no checksum, so it never overrules an intact
// consumer.ahead; see [Recover].
//
// # Crash safety
//
//   - Tick: a power loss may tear the window, which then fails its checksum, and recovery falls
//     back to the anchor. A process crash cannot tear it, because a slot is a single page.
//   - Device cache: on macOS an ordinary sync may leave data in the drive's cache (see
//     [vfs.DeviceSyncer]). There, each sync in this list has two steps: every file in the tick is
//     synced, and then each device is flushed once. Roles swap and primes complete only after the
//     flush. A failed flush affects only the partitions on that device.
//   - Writeout: the sync is the commit point. Before it, recovery may find either record, and both
//     are correct. After a failed sync the anchor stands and the next tick rewrites the whole
//     window, because a later sync says nothing about pages that were dirty before (rule D4 in
//     package vfs).
//   - Prime: the newest record may exist only in the page cache, left there by a crashed process,
//     while the slot about to become the window holds the only durable one. The prime therefore
//     rewrites the newest record unchanged and syncs the file and directory. This is harmless if
//     the record is already on disk (D5), and forces it out if an earlier failed sync left its
//     pages marked clean. If the prime's own sync fails, the file is rebuilt and renamed into
//     place.
//   - Resync: after an unclean shutdown, the same prime runs within one interval even if there are
//     no acks. No state is kept for a partition without a lease table. Forget schedules a resync
//     itself if anything was unsynced.
//   - consumer.offset is written after the writeout, so it is never ahead of the settled offsets. A
//     power loss may roll it back, which is harmless because consumer.ahead has a higher frontier.
//   - Clamping: if the recovered state extends past the end of the log ([Report.Clamped]), [Reseed]
//     must persist the clamped state before new records reuse those offsets.
//
// # Directories and descriptors
//
// A prime opens the partition's directory, opens consumer.ahead within it, and confirms that the
// path still resolves to that directory. It remembers both identities but keeps only the file open,
// so the committer holds one descriptor per partition, up to [Options.MaxOpen], plus two for each
// operation in progress. Writing consumer.offset reopens the directory.
//
// Each writeout checks that the paths still resolve to the primed directory and file. A window
// write through an open descriptor cannot reach any other file, so it checks only after an error.
//
// If a path is gone or resolves to something else, the committer abandons the partition and writes
// nothing for it until Forget. Any other error is reported and retried on the next tick.
//
// A partition whose directory is missing at prime time is abandoned too, because waiting for the
// path to reappear could write one incarnation's acks into the next one's directory. If [State.Dir]
// is set, a prime rejects any other directory.
//
// # Reading order
//
// Start with tick.go, which lists the steps of a tick. The steps do their I/O in prime.go and
// window.go. The decisions, which slot to write and which partitions are due, are made without I/O
// in roles.go and schedule.go.
package committer
