// Package wal implements a segmented write-ahead log with group commit. Records are opaque byte
// strings. They are made durable on append, read back in order, and discarded once a checkpoint has
// passed them.
//
//	log, err := wal.Open(e, dir, wal.Options{})
//	seq, err := log.Append(payload)  // returns once the record is durable
//	r := log.NewReader(seq)          // reads durable records in order
//	err = log.SetCheckpoint(seq + 1) // marks seq and all earlier records as processed
//
// # Invariants
//
//	W1  Append returns nil only after a successful sync that began after all its records were
//	    written, in a segment whose directory entry was already durable.
//	W2  Sequence numbers are dense. The records of one Append are numbered consecutively, and
//	    those that are durable always form a prefix.
//	W3  A failed write, segment sync or directory sync for a new segment latches the log: nothing
//	    is written or acknowledged until it is reopened. There are two exceptions. A write that
//	    runs out of space is rolled back (nospace.go), and a failure to create a segment file
//	    fails only the appends in progress. If it may have left the file, the next append must roll.
//	W4  A sync that follows a failed sync is never trusted to have made older writes durable.
//	    See Recovery.
//	W5  The checkpoint never moves backwards or past the durable end. A segment is removed only
//	    when it lies entirely below a synced checkpoint.
//	W6  The segments are contiguous from the checkpoint onward, including after any crash.
//	W7  Corruption of synced data loses only the records it touches, and each is reported in an
//	    event. If continuing could lose more, Open fails without modifying anything (damage.go).
//	W8  On disk, a segment's frames are followed only by zeros, the trailer, and at most one torn
//	    write. A recycled file durably loses its old name before it is modified, and is durably
//	    zeroed before it gets a segment's name.
//	W9  Preallocation never fails an append. Without a prepared file, the next segment grows on
//	    demand.
//	W10 A record's origin (Log.Origin) never changes and is unique across all logs, even if the
//	    log is restored from an older copy and reuses sequence numbers.
//
// # On-disk format
//
//	00000000000000000001.wal   a segment: consecutive frames, named after its first record
//	00000000000000048213.wal   the next segment; frames never span segments
//	checkpoint                 the lowest unprocessed sequence number (u64) and its CRC-32,
//	                           big-endian; overwritten in place
//	names                      the log's identifiers, by first record, and its stamp
//	next-segment.prep          the preallocated next segment; holds no records
//
// The frame layout is documented in internal/record. Each write appends after the last frame, is no
// longer than the largest possible frame, and is synced before the next write starts. Its first
// frame has a stamp, which shows recovery that the frames before it cannot be torn. The checkpoint
// fits in one sector, so it is written atomically. Its file is created by the first Open, before
// any record can have been processed.
//
// A segment has no header: the magic and sequence number of its first frame identify it. A growing
// segment contains only frames. In a prepared segment the frames are followed by zeros, and then by
// a trailer that holds a magic, a version and its own offset:
//
//	0          frames      zeros       SegmentBytes        SegmentBytes + 16
//	├──────────────────────┼───────────┼───────────────────┤
//	                                     "NWPREP01", limit
//
// A prepared segment is truncated to its frames on roll, close and open. A crash can undo the
// truncation of a sealed segment, or leave the zeros without the trailer. Trailing zeros in a
// sealed segment are therefore ignored, and the next segment's first sequence number shows whether
// any record is missing.
//
// Open deletes leftover temporary files (checkpoint.tmp, names.tmp, *.wal.tmp) and the prepared
// file, whose on-disk contents are unknown. It ignores unrelated files.
//
// # Segment lifecycle
//
//	(no file) ── create ────────────────────────────► active ── roll ──► sealed
//	    │                                               ▲                  │ all below the
//	    └─ prepare ──► next-segment.prep ── rename ─────┘                  │ durable checkpoint
//	                        ▲      zeros, trailer, synced                  │
//	                        └───────────── recycle (Preallocate) ──────────┴──► removed
//
// # Preallocation
//
// With [Options.Preallocate], a background task prepares the next segment's file once the active
// segment is half full. If the active segment is a growing one, the log switches as soon as the
// prepared file is ready. The task zeroes the file in chunks, syncing each, and then writes the
// trailer. Allocating blocks is not enough, because ext4 tracks unwritten extents and journals the
// first write to each. When compaction frees a segment and no prepared file exists, the freed file
// is recycled.
//
// A recycled file could keep its old frames, which are recognizable by their lower sequence
// numbers, and skip the zeroing. But a sector lost in a torn write would then read as stale data,
// and a bad frame followed by good ones could be either a torn write or corruption. Corruption
// anywhere in the last 16 MiB of acknowledged records would have to be truncated. With zeros, the
// same strict rules apply to the tail of both kinds of segment. In neither kind is it possible to
// detect a final write whose sectors all read as zeros.
//
// # Group commit
//
// Only one task writes to segments at a time: the one that set Log.committing. The log is
// double-buffered. While one batch is being written, appends copy their frames into the other,
// holding the lock only for the copy, and then park.
//
//	append ──copy──► open batch ──take──► write ──► sync ──► advance the end ──► wake writers
//	                     ▲                                                           │
//	                     └───────────── the writers append again ────────────────────┘
//
// Batches are committed by the sync task, except that a single writer commits its own, saving two
// task switches. Before taking a batch, the sync task waits briefly for the writers it just woke to
// append again (groupwait.go). If all of them returned last time, each wakes the next ([env.Relay])
// so that they run back to back on one processor. When the buffer is full, appends queue in FIFO
// order.
//
// A separate task syncs the checkpoint and removes the segments below it. Readers use their own
// file handles and never read past the durable end.
//
// [Log.Defer] puts a record in the open batch without causing a sync (deferred.go).
//
// # Crash safety
//
// The steps of each operation, and what a crash after a given step leaves behind:
//
//	append      write → sync → announce
//	            written: any part of the batch may survive; no append has returned.
//	            synced: the batch survives.
//	roll        create → directory sync → first write
//	            created: the new segment is empty or absent; the previous one is complete.
//	prepare     zeros → sync → … → trailer → sync
//	            the file is not named as a segment, so the next Open removes it.
//	roll to a   rename → directory sync → truncate the old segment → first write
//	prepared    renamed: the file has its old name, or is a segment with no frames.
//	file        truncated: the old segment's frames may still be followed by zeros.
//	checkpoint  write → (up to 250 ms) → sync
//	            written: survives a process crash. A power loss may restore an older value, and
//	            the records in between are then delivered again.
//	compaction  checkpoint synced → remove oldest → directory sync → repeat
//	            removed: the segment may reappear, but lies entirely below the checkpoint.
//	recycling   checkpoint synced → rename oldest → directory sync → prepare
//	            renamed: as for removed. The file is not modified before the directory sync, and
//	            is never used if that sync fails.
//	close       truncate → sync
//	            truncated: the frames may still be followed by zeros.
//	open        verify → truncate → rewrite → sync → directory entries → checkpoint → names
//	            → directory sync
//	            every step is idempotent, and none loses a record that was verified.
//
// # Recovery
//
// Open first makes a [Plan], which verifies everything from the checkpoint onward and modifies
// nothing. The plan skips corrupt ranges, and rejects a gap between segments and a checkpoint past
// the end of the log. The last segment may end in a torn write; classifyTail explains how that is
// distinguished from corruption. Tools get the same plan from [PlanRecovery].
//
// A killed process can leave unsynced records in the page cache, so Open syncs the last segment
// before treating them as durable. A sync alone is not enough: after a failed fsync the kernel may
// mark unwritten pages clean, and no later sync will write them. Open cannot tell whether that
// happened, so it assumes that it did. Trailing frames that could belong to the last write and are
// not below the checkpoint are rewritten in place, byte for byte, before the sync.
//
// # Reading order
//
// For the write path, read [Log.Append] in log.go and then commit.go. For recovery, read load.go,
// which lists the steps, then plan.go and verify.go, and then tail.go and damage.go, which decide
// what a bad frame means.
package wal
