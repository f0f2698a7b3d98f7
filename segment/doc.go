// Package segment is the partition log: an append-only sequence of records in segment files. The
// records below the high watermark are stored, synced, verified and visible. No reader sees
// anything above it.
//
//	log, err := segment.Open(e, dir, segment.Options{})
//	base, err := log.Commit(records)       // returns when they are durable and visible
//	r, err := log.Read(base)               // any offset in [Oldest, HighWatermark)
//	done, err := log.Retain(cutoffMs)      // removes old segments
//
// The log owns these files in a partition's directory and touches no others: %020d.log (and
// %020d.log.tmp while one is created), %020d.idx and bounds. It knows nothing of leases, consumers
// or topics.
//
// # Invariants
//
//	G1  A record is below the high watermark only after its frame was written, synced, read back
//	    and verified, in this order. There is no other mode.
//	G2  The high watermark never decreases while the log is open. After a restart or a power
//	    failure it is at least as high as before. Offsets below it are dense, in commit order, and
//	    never name another record.
//	G3  Every frame is synced before the next one is written, so at most the last frame of the log
//	    is not durable. A power failure can therefore tear only the end of the newest file. Damage
//	    that intact frames follow has another cause.
//	G4  A frame is written only into a file whose name is durable. So a power failure may remove
//	    or empty the newest file, and no record is lost by it.
//	G5  After a failed sync the log trusts no later one. It is poisoned: commits fail until it is
//	    closed and opened again, and Open writes again every byte that it is going to trust.
//	G6  A closed log answers all reads and commits with ErrClosed. It still returns its oldest
//	    offset and its high watermark.
//	G7  A damaged frame costs its own offsets and no others. A read returns CorruptError for them,
//	    and only after it has read the bytes twice.
//	G8  Commit times never decrease from one offset to the next.
//	G9  Retention removes a prefix: the offsets of the log are one range [oldest, high watermark),
//	    also after a crash in the middle of a removal. A removed offset gives FloorError, never
//	    an error of damage.
//	G10 The file bounds holds only facts that were durable before it was written. A log that is
//	    shorter when it is opened, or has another frame at its end, was damaged, and Open refuses
//	    it. No crash, failed commit or failed sync leaves such a log.
//	G11 The log recognises each record that it has from an ingress log by its origin (Stored).
//	    Retention keeps records that may be sent again (Options.MayResend).
//
// # Files
//
//	00000000000000000000.log    frames of the offsets [0, 4711)        sealed, immutable
//	00000000000000004711.log    frames of the offsets [4711, 9000)     sealed, immutable
//	00000000000000009000.log    frames from offset 9000 on             active
//	00000000000000000000.idx    where frames begin in [0, 4711)        hint, drawn in index.go
//	bounds                      the log begins at 0 or later and        two cells, drawn in
//	                            ended before 9321 or later              bounds.go
//
// The name of a file is the offset of its first record. A sealed file ends at the offset in its
// successor's name. A file holds frames back to back from byte 0, without header or footer; package
// record draws the frame and the record inside it, with the bytes that the checksums cover. A
// commit begins a new segment when the active one has Options.SegmentBytes or more, so a file can
// exceed that size by one commit.
//
// The oldest offset is in the name of the oldest file, and is at least the one in bounds. When
// retention has removed every record, one empty file remains; its name is the next offset.
//
// No file holds the high watermark. Open computes it, after a sync, from the end of the last intact
// frame. By G1 the result is never below an earlier watermark.
//
// # The life of a segment file
//
//	create, sync the directory      active          at SegmentBytes, or for retention: sealed
//	──────────────────────────► frames are added ─────────────────────────────► immutable ─┐
//	                                                                                       │
//	         gone ◄── unlink, sync the directory ◄── bounds raised, synced ◄── too old ◄───┘
//
// # Crash safety
//
// Commit takes these steps for each frame of about Options.FrameBytes:
//
//	write      a crash leaves a torn tail, or the whole frame in the page cache or on the disk
//	sync       from here the frame survives
//	read back  compares and verifies the bytes. This finds a wrong place, a short write and
//	           damaged memory. It does not find a lying disk, because the page cache normally
//	           answers.
//
// Then, once for all frames:
//
//	bounds     the new end is written without a sync. A log without a share of Options.Files does
//	           this each half minute and when it is closed.
//	publish    the high watermark rises: from here readers see the records
//	return     after the event and the wake-up
//
// Recovery after any of these steps keeps every intact frame. Stored records whose commit never
// returned become visible, and their sender may send them again. If a commit fails, but not in a
// sync, its bytes are cut off the file, and the cut is synced, before the error returns. Its
// offsets were never visible and are used again.
//
// New segment: create, sync the directory, write. After a crash before the sync the file may be
// missing or empty. An empty file is kept for the offset in its name. The sync that its creator
// made may have failed, so before the first frame a new file is renamed over it and the directory
// is synced. The same happens before retention leaves it as the only segment, because bounds then
// promises that there is one.
//
// Open: every step may be interrupted and repeated. Open reads one segment, whatever the log holds.
//
// 1. Scan the newest file with all checksums, and compare its end with bounds. 2. Cut the bytes
// behind the last intact frame. A frame of full length that must have been whole once is not cut:
// it becomes a gap. 3. Write the last frame over itself and sync. It may be in the page cache only,
// and may even look clean there after a failed sync. 4. Sync the directory, and only then set the
// high watermark.
//
// When intact frames follow damage, nothing is cut: the offsets between become a gap. Open refuses
// the log with a DamageError, and changes nothing, if it finds a state that no crash leaves:
//
//   - an intact frame in the wrong place;
//   - an index of the newest segment, because it proves that there was a later one;
//   - a log that ends before its bounds, begins behind them, or has another frame at their end.
//
// Bounds that are missing, torn or older, as after a power failure, prove nothing. To accept a
// loss, an operator removes the file bounds.
//
// Retain: take the oldest segments out of memory and raise the oldest offset. Write that offset
// into both cells of bounds and sync them; if that fails, remove the file durably. Then for each
// segment, oldest first: unlink it, sync the directory, go on to the next one. Files that come back
// after a crash lie below the oldest offset in bounds; the next Open removes them, after it has
// synced the bounds once more.
//
// An index file is written when its segment is sealed or first scanned, once the name of the next
// segment is known to be durable. It is never synced. If it is torn or missing, a scan replaces it.
// If it is whole but does not match an intact segment, one of the two files was exchanged: reads of
// that segment return a DamageError until an operator restores the segment or removes the index.
//
// # Origins
//
// A frame holds the origin of each of its records. It also holds, for every ingress log, the place
// up to which the partition log has that log's records: the ceiling. Stored reads the log backwards
// until a ceiling is not above the requested place. Mostly the last frame is enough, and Open has
// read it already. Records may arrive out of order, from several ingress logs or in the place of
// others; the rule holds all the same. A damaged frame has no records: they are stored anew when
// they are sent again.
//
// # Reads
//
// A segment is indexed as it grows, with one entry per 32 KiB. The first read of a sealed segment
// takes the index from its file, or builds it by a scan of the frame headers. Two sealed segments
// at a time keep their index in memory. A read decodes and verifies the frames between two entries
// and keeps them in a bounded cache, so a sequential reader decodes each frame once. No lock is
// held during a file call.
//
// # Files of the package
//
//	log.go       Log, Options, Close, segments and their index entries
//	commit.go    the queue of commits, publishing, failures
//	writer.go    write, sync, read back
//	create.go    new segments and their names
//	recover.go   Open
//	scan.go      reading frame after frame, the search for intact ones behind damage
//	read.go      Read and View
//	block.go     decoding a part of a segment
//	files.go     open files of sealed segments
//	cache.go     decoded blocks
//	bounds.go    how far the log durably goes: the format of the file
//	keeper.go    writing the bounds file
//	boundary.go  comparing the log with its bounds
//	origins.go   which records of an ingress log are there
//	index.go     index files of sealed segments
//	indexing.go  the index of a sealed segment in memory
//	retain.go    Retain
//	ending.go    the first and last commit times of a segment
//	peek.go      Peek
//	event.go     events
//	errors.go    errors
package segment
