// Package inspect reads a data directory without a server, describes its files and locates
// corruption to the byte. The `narad inspect` command prints its report.
//
// This package is not a stable API.
//
// # Invariants
//
//	N1  Inspection changes nothing. Every file and directory is opened through [vfs.ReadOnly].
//	    The data directory's lock is taken but never created.
//	N2  Any input yields a report, never a panic. Memory is bounded by a few read windows, one
//	    frame (16 MiB), the list of one file's damage and the bytes that follow damage in a WAL
//	    segment, or by one ledger journal. The search for frames after damage has a budget, so
//	    crafted contents cannot make it run forever.
//	N3  Verdicts match the server's: a finding describes what the server would truncate, reject or
//	    skip on its next start. The verdict on a WAL is the [wal.Plan] that the server applies, and
//	    that on a segment is its [segment.Plan]. The other codecs come from record, committer,
//	    ledger and metastore.
//	N4  The report is sorted by name, so identical files give identical reports.
//
// # Depth
//
// With Options.Verify, or for a single file, every checksum, body and record is read. Otherwise
// only frame headers are read, and a file is reread in full if its headers are inconsistent. A
// WAL's checksums are always verified, but its messages are not decoded.
//
// Verify holds the data directory's lock, and returns [ErrInUse] if a server has it. It also
// cross-checks the files: segments must be contiguous, the checkpoint must lie within the WAL,
// frontiers must lie within their partition logs, directories must match the metastore's
// incarnations, and there must be no unknown files.
//
// # Severities
//
//	damage   bytes differ from what was written, or files contradict each other
//	unread   the operating system could not read the file, so its state is unknown
//	warning  unusual and worth investigating, but no data is lost
//	note     expected but worth knowing, such as the effects of a crash
//
// A torn write at the end of a file is a note, because that is what a crash leaves. After a clean
// shutdown (the file "clean" exists) no write can be torn, so it is damage.
//
// # Reading order
//
// report.go defines the result, which is also the output of `narad inspect --json`. Run, in
// inspect.go, classifies the path. From there, each kind of directory or file has one method of
// inspector, starting with dataDirectory in datadir.go.
package inspect
