// Package wal is the ingress write-ahead log. It makes records durable by group commit, returns
// them in order, and removes them once a checkpoint has passed them. To this package a record is a
// run of bytes: it knows nothing of topics.
//
//	log, err := wal.Open(e, dir, wal.Options{})
//	seq, err := log.Append(payload)   // returns when the record is durable
//	r := log.NewReader(seq)           // reads durable records, in order
//	err = log.SetCheckpoint(seq + 1)  // all records below are done; their segments may go
//
// # Invariants
//
//	W1  Append returns nil only after a successful sync that began when all of its records had
//	    been written, in a segment whose name was made durable before.
//	W2  Sequence numbers are dense. The records of one Append have consecutive numbers, and
//	    the durable ones among them are always the first ones.
//	W3  After a failed write or sync, nothing is written and nothing is acknowledged until the
//	    log is reopened. The sync may be that of a segment, or that of the directory that holds
//	    a new segment's name. Two failures are milder. A write without space is undone, and the
//	    log goes on (full.go). A segment that could not be created at all fails only the appends
//	    of that moment.
//	W4  No record counts as durable because of a sync that followed a failed one: see Open.
//	W5  The checkpoint never goes backwards and never above the durable end. A segment is
//	    removed only when all of it is below a checkpoint that is on the disk.
//	W6  At any time, and after any crash, the segments are a run without a gap from the
//	    checkpoint on.
//	W7  Damage to synced bytes costs only the records that it hit, and an event names each of
//	    them. Where going on could cost more, Open refuses the log and changes nothing
//	    (damage.go).
//	W8  Behind the frames of a segment the disk holds only zeros, the trailer, and the remains of
//	    one unfinished write. A recycled file is durably zeroed before it gets the name of
//	    a segment, and its old name is durably gone before a byte of it changes.
//	W9  Preparing a segment never fails an append: without a prepared file the next segment
//	    grows.
//	W10 A record keeps its origin (Log.Origin), and no other record ever has the same one, in
//	    this log or another. This holds even when an older copy of the log takes its place and
//	    assigns the same numbers again.
//
// # Files
//
//	00000000000000000001.wal   segment, named by the number of its first record: frames of
//	                           package record, back to back
//	00000000000000048213.wal   the next one; no frame spans two
//	checkpoint                 u64 big-endian: the lowest number that is not done; overwritten
//	                           in place
//	names                      the names of the log, by first record; replaced at each open,
//	                           which adds one
//	next-segment.prep          the file of the next segment, being prepared or ready; it holds
//	                           no records
//
// Package record draws a frame. Every write to a segment starts behind the last frame, is followed
// by a sync before the next write, and is at most one frame of the largest size long. The
// checkpoint's 8 bytes are in one sector, so they are written whole or not at all. The checkpoint
// file is created when the log first opens, before any record can be done.
//
// A segment that grows consists of frames only: its magic is that of its first frame, and its
// identity is that frame's number. A prepared segment has zeros behind the frames, then a trailer
// with a magic, a version and its own position, drawn in package record:
//
//	0          frames      zeros       SegmentBytes        SegmentBytes + 16
//	├──────────────────────┼───────────┼───────────────────┤
//	                                     "NWPREP01", limit
//
// A prepared segment is trimmed to its frames when the log rolls, closes or opens. A crash can undo
// the trim of a segment that is not the last, and can leave the zeros without the trailer. So zeros
// behind the frames of such a segment mean nothing; the first number of the next segment shows
// whether a record is missing.
//
// Open removes files that have lost their meaning: checkpoint.tmp, a segment that was being
// replaced (*.wal.tmp), and a prepared file, because its contents on the disk are unknown. It
// leaves other files alone.
//
// # The life of a segment file
//
//	(no file) ── create ────────────────────────────► active ── roll ──► sealed
//	    │                                               ▲                  │ all below the
//	    └─ prepare ──► next-segment.prep ── rename ─────┘                  │ durable checkpoint
//	                        ▲      zeros, trailer, synced                  │
//	                        └───────────── recycle (Preallocate) ──────────┴──► removed
//
// # Preparing
//
// With Options.Preallocate a third task makes the file of the next segment ahead of time. It starts
// once the active segment is half full. An active segment that grows is replaced by the prepared
// one as soon as that is ready. The task writes zeros over the whole file in steps, syncs each
// step, and then writes the trailer. Zeros are necessary because allocated blocks are not enough:
// ext4 notes which of them were written and journals each change of that note. When compaction
// frees a segment and no prepared file exists, the freed file is kept and prepared.
//
// Old frames could stay in such a file, recognisable by their lower numbers, which would save
// writing the zeros. But then a sector that a torn write lost would show old bytes, and a damaged
// frame with good ones behind it could be either a torn write or damage. Damage to the last 16 MiB
// of acknowledged records would have to be cut away. With zeros, one set of strict rules serves the
// end of both kinds of segment. Neither kind can show a last write whose sectors all read as zeros.
//
// # Tasks
//
// Only one task at a time writes segments: the one that has set Log.committing. Meanwhile appends
// copy their frames into the open one of two buffers, under a lock that is held for the copy only,
// and park.
//
//	append ──copy──► open batch ──take──► write ──► sync ──► advance the end ──► wake writers
//	                     ▲                                                           │
//	                     └───────────── the writers append again ────────────────────┘
//
// The sync task commits batches, with one exception: a lone writer commits its own record, which
// saves two task switches. Before the sync task takes a batch, it gives the writers that it has
// just woken a moment to append again (groupwait.go). If all of them came back the last time, each
// wakes the next one (env.Relay), so that they run one after the other on one processor. An append
// that finds the buffer full waits in line; no other append overtakes it.
//
// The checkpoint task syncs the checkpoint and removes segments below it. Readers open files of
// their own and never read beyond the durable end.
//
// # Crash safety
//
// The steps of each operation, and the state that a crash after a step leaves:
//
//	append      write → sync → announce
//	            written: all, a part or nothing of it is found; no append has returned.
//	            synced: it is found.
//	roll        create → directory sync → first write
//	            created: the segment is there and empty, or not there; the one before it is
//	            complete.
//	prepare     zeros → sync → … → trailer → sync
//	            the file does not have the name of a segment: the next Open removes it.
//	roll into   rename → directory sync → trim the old one → first write
//	a prepared  renamed: the file has its old name or that of a segment without a frame.
//	            trimmed: the old segment ends with its frames, or with zeros behind them.
//	checkpoint  write → (up to 250 ms) → sync
//	            written: a killed process finds it, a power failure may bring back an older one.
//	            The records between are done and will be handed out again.
//	compaction  checkpoint synced → remove oldest → directory sync → next
//	            removed: the segment is gone or still there; all of it is below the checkpoint.
//	recycling   checkpoint synced → rename oldest → directory sync → prepare
//	            renamed: as removed. Before the directory sync no byte of it changes; after a
//	            failed one it is never used.
//	close       trim → sync
//	            trimmed: zeros behind the frames or none.
//	open        look → cut → write again → sync → file names → checkpoint → new name of the log
//	            → directory sync
//	            every step can be repeated; none loses a record that the first look found.
//
// # Opening
//
// Open first reads and checks everything from the checkpoint on. It passes over damaged places. It
// refuses a gap between segments, and a checkpoint beyond the end. The end of the last segment may
// be torn: judgeTail explains how a torn write differs from damage.
//
// A killed process leaves records in the page cache that no sync has covered, so Open syncs the
// segment before they count. The sync is not enough. After a failed sync the kernel may take
// unwritten pages for clean, and no later sync writes them. Open cannot see whether that happened,
// so it prepares for it:
//
//	frames      those at the end that one write can hold, and that are not below the
//	            checkpoint, are written again, byte for byte in their place, before the sync
//	checkpoint  written again in the same way
//	empty last  gets a new file, since only the sync of its name can have failed
//	segment
//
// # Files of the package
//
//   - log.go: Log, Open, Append, Close; batch.go: staged frames and the writers that wait for them
//   - commit.go: write, sync, announce, latch, and the sync task; groupwait.go: how long a batch
//     waits for writers; roll.go: the next segment
//   - prepare.go: segments made ahead; rest.go: bytes behind the frames of a segment
//   - checkpoint.go: the checkpoint and its task; compact.go: removal of segments
//   - full.go: a disk without space; damage.go: damaged places; missing.go: files that vanish
//   - reader.go: Reader; scan.go: frames of a file, one after the other
//   - names.go: the names of the log, which make up the origins of its records
//   - load.go: the order of an open; inventory.go: the files and the checkpoint; verify.go:
//     checking the segments; repair.go: making the last segment and the names durable; tail.go:
//     judging the end of the last segment
//   - segment.go: names and in-memory index; options.go, events.go, errors.go
package wal
