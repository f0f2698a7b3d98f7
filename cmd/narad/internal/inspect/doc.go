// Package inspect reads the files of a data directory without a broker, describes their contents,
// and locates damage to the byte. The command `narad inspect` prints its report.
//
// # Invariants
//
//	N1  Inspection changes nothing. Every file and directory is opened through [vfs.ReadOnly],
//	    which refuses all changes. The lock of the data directory is taken, but never created.
//	N2  Any input is safe: it leads to a report, never to a panic. The memory is bounded by a few
//	    windows, one frame (16 MiB) and the bytes after the last good frame of an ingress log (32
//	    MiB). The search for frames behind damage has a budget, so that crafted contents cannot
//	    make it endless.
//	N3  Each verdict is the broker's: a finding describes what the broker would cut, refuse or
//	    skip at its next start. The codecs are those of record, wal, committer and metastore.
//	N4  The report is sorted by name. Equal files give equal reports.
//
// # Depth
//
// With Options.Verify every byte is read: checksums, bodies, every record. The same holds for a
// path that names a single file. A directory without Verify is read only by the headers of its
// frames; a file whose headers do not fit together is then read in full after all.
//
// Verify needs a directory that no broker uses. It holds the lock of the data directory, and
// returns [ErrInUse] when a broker holds it. Verify also compares the files with each other:
// segments must form a chain, the checkpoint must lie within the log, frontiers within their
// partition's log, directories must belong to the incarnations in the metastore, and there must be
// no unknown files.
//
// # Severities
//
//	damage   bytes differ from those that were written, or files contradict each other
//	unread   the operating system could not read the file, so its state is unknown
//	warning  unusual, but no data is lost; a person should look at it
//	note     normal and worth knowing, such as the traces of a crash
//
// An unfinished write at the end of a file is a note, because a crash leaves exactly that. After a
// graceful stop (the file "clean" exists) no write can be unfinished, so then it is damage.
//
// # Files
//
//   - inspect.go: Run, options, the kind of a path, the lock
//   - report.go: the report, which is also the output of `narad inspect --json`
//   - walk.go, findings.go: names, kinds of files, common code of all walks; findings
//   - source.go: windows over a file, progress
//   - wal.go, walfile.go, waltail.go, parked.go: the ingress log, one segment of it, its damaged
//     places, parked logs
//   - log.go: a segment of a partition
//   - partition.go, consumer.go, hints.go: a partition, its consumer state, its indexes and bounds
//   - topics.go, meta.go, raft.go: topics, incarnations, metastore
//   - text.go, words.go: the report for people
package inspect
