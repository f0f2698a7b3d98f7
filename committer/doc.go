// Package committer persists what consumers have acked. Per partition it stores a frontier and the
// offsets acked above it. All offsets up to the frontier are settled: no consumer will get them
// again. The package knows nothing of leases.
//
// A single task per node does all writes. It takes the state from the live lease table through a
// callback, so nothing is written for a partition whose lease table is gone.
//
//	c, err := committer.Start(e, options)
//	c.Dirty(key)     // after each ack: the next tick writes the partition's state
//	c.Forget(key)    // after the lease table was dropped
//	err = c.Close()  // both files of every partition are exact and durable
//	s, report, err := committer.Recover(dir, identity, hw)  // after a start
//
// # Cadences
//
//	T   tick, 100 ms    each partition that changed gets a fresh record in its consumer.ahead, in
//	    (Options.Tick,  the page cache: it survives a crash of the process
//	    at most D)
//	D   1 s             each partition written since is written out once: synced, so that it
//	    (Options.       survives a power failure. One partition at a time is synced, on the tick
//	    Interval)       that its hash picks, or when its oldest write has waited D
//	    30 s            consumer.offset, for operators and older releases, is written at most this
//	                    often, first 30 s after the prime
//
// While a partition is in use its consumer.offset is written without a sync. It is synced once the
// partition has been quiet for 30 s after such a write, and by Close.
//
// # The states of a partition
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
// # Invariants
//
//	C1  A record holds settled offsets only, all from one snapshot of the live lease table
//	    (COM-18, COM-63).
//	C2  One of the two slots of consumer.ahead is the anchor: it holds the newest record known to
//	    be durable, and is not written. Ticks write the other slot, the window. The roles swap
//	    exactly when a sync succeeded that began after the last window write (COM-13 to COM-16).
//	C3  No window is written before the partition's prime has made the newest record and the name
//	    of the file durable (COM-20 to COM-25).
//	C4  Bytes go only into files opened inside a directory that the prime had open, while the path
//	    led to it. The committer never makes a directory (COM-40 to COM-45).
//	C5  After Forget has returned, no snapshot taken before it is written (COM-39).
//	C6  A descriptor is evicted only when everything written through it is durable (COM-34).
//	C7  A failed partition stays dirty, and no other partition fails because of it (COM-62).
//
// # consumer.ahead
//
// Two slots of 4096 bytes, slot i at i*4096. A slot is zeros, or one record, little-endian:
//
//	offset size
//	     0    4 magic "NAAH"
//	     4    1 version, 2
//	     5    1 encoding of the payload: 1 bitmap, 2 runs
//	     6    2 zero
//	     8    8 identity of partition and incarnation, given by the caller
//	    16    8 sequence, from 1; the valid slot with the higher one wins
//	    24    8 frontier, the last offset up to which all are settled; -1: none
//	    32    4 count of offsets above the frontier in the payload, at most 1<<20
//	    36    4 length of the payload in bytes, at most 4052
//	    40    4 CRC-32C over bytes 0 to 39 and the payload
//	    44      payload
//
// Only the record is written, padded with zeros to whole sectors. Bytes behind it, from an older
// and longer record, mean nothing.
//
//	bitmap  Bit i, from the least significant of the first byte, is the offset frontier+1+i.
//	        The last byte is not zero. A bitmap spans 32,416 offsets, so the default caps of
//	        1024 + 1024 always fit.
//	runs    Pairs of uvarints: the number of offsets to skip, then the number of settled offsets.
//	        The first skip starts at frontier+1, each later one behind the last run.
//
// The writer takes the shorter encoding. If neither holds all offsets, it takes the one that holds
// more of the lowest (COM-36). All constants are frozen; a change is a new version.
//
// The copy that a move makes may hold slot 0 only. A short file reads as if its missing part were
// zeros.
//
// # consumer.offset
//
// The frontier as 8 bytes, big-endian, overwritten in place by one write within one sector. A file
// of another size counts as absent, and so does a number below -1. A missing file, or one of a
// wrong size, is replaced through consumer.offset.tmp, because a size that becomes durable before
// its contents would read as frontier 0. Every reader of a persisted frontier takes the larger one
// of the two files: use [Recover].
//
// # Crash safety
//
//   - Tick: after a power failure the window is torn or whole. A torn one fails its checksum, and
//     the anchor counts. The death of the process cannot tear it, because a slot is one page of the
//     cache.
//   - Device: an ordinary sync may leave bytes in the drive's own cache (macOS,
//     [vfs.DeviceSyncer]). There, "sync" in this list means two steps: each file of a tick is
//     synced, then each device is flushed once. Roles swap, and a prime counts, only after the
//     flush. A failed flush fails the partitions on that device and no others.
//   - Writeout: the sync is the commit point. Before it both records are possible, and both are
//     right. After a failed sync the anchor stands, and the next tick writes the whole window
//     again, because a sync after a failed one proves nothing about the pages that were dirty
//     before (D4).
//   - Prime: the newest record may be only in the page cache of a dead process, while the slot of
//     the first window write is the durable one. So before any window write the prime writes the
//     newest record again, unchanged, and syncs file and directory. Rewriting changes no byte on a
//     disk that has the record (D5). It makes the sync real if a failed sync of the dead process
//     left lost pages clean. After a failed sync of a prime the file is rebuilt under a new name
//     and renamed over the old one.
//   - Resync: after an unclean start the same prime runs within an interval, even without an ack.
//     For a partition without a lease table the committer keeps nothing afterwards. Forget requests
//     a resync by itself if something was not durable yet.
//   - consumer.offset is written after the writeout, so it is never ahead of the settled offsets. A
//     power loss may bring back an older one. Nothing is lost by that, because consumer.ahead has a
//     higher frontier.
//   - Clamping: when a recovered frontier is above the log ([Report].Clamped), [Reseed] must make
//     the files hold the clamped state before new records get those offsets.
//
// # Directories and descriptors
//
// A prime opens the partition's directory, opens consumer.ahead in it, and confirms that the path
// still leads to that directory. It keeps the identities of both, and the file's descriptor, but
// not the directory's. So the committer has one descriptor per partition, at most Options.MaxOpen,
// plus two for the running operation. To write consumer.offset it opens the directory again.
//
// A writeout checks by path that directory and file are still those of the prime. A window write
// through an open descriptor checks that only after an error, because it can reach no other file
// than the primed one.
//
// If a path is gone or leads elsewhere, the committer abandons the partition: it writes nothing
// until the partition's Forget. Every other error is reported, and the next tick tries again.
//
// A directory that is gone at the prime has the same effect. Waiting for the path to come back
// could put the acks of one incarnation into the directory of the next one. If State names the
// directory that seeded the lease table, a prime refuses every other one.
//
// # Files of the package
//
//   - committer.go: Committer, its task and its methods; tick.go: the steps of a tick; close.go:
//     the last tick; current.go: the partition that the task works on
//   - roles.go, schedule.go, eviction.go: decisions without I/O: which slot is written, which
//     partitions are due, which descriptor is closed
//   - prime.go, window.go, offsetfile.go: the three kinds of writes; flush.go: devices with a cache
//     of their own; identity.go: access by path
//   - slot.go: the bytes of a slot; files.go: reading both files; recover.go: Recover, Reseed
//   - options.go, event.go, exact.go
package committer
