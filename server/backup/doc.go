// Package backup saves and restores the messages of a running cluster. It is the logic of "narad
// backup", "narad restore", "narad message export" and "narad message import", and reaches the
// cluster only through its HTTP API. docs/reference/message-files.md describes the files.
//
// This package is not a stable API.
//
// # One instant
//
// A list of open messages is no snapshot. A worker can produce a job's next step to a topic that
// has been listed, and ack the job before its own topic is. So a backup, and an export of several
// topics, take these steps:
//
//  1. Mark the end of each partition.
//  2. List the open messages below the marks.
//  3. The instant is now.
//  4. Wait until all that was accepted before it has reached its partition, and mark again.
//  5. Read all that is stored between the two marks, finished or not.
//
// A job that is open at the instant lies either below the first mark, and then was open throughout
// step 2, or between the marks. That needs no knowledge of the ways on which jobs move.
//
// Steps 1 and 2 are a pass. As in the pre-copy of a live migration, further passes list only what
// has arrived since the last, so that step 5 has little to read, and few finished jobs come back.
// Steps 3 to 5 are a round. One that may have missed a message is undone, and repeated after
// another pass.
//
// # Invariants
//
//	B1  The files have every job that was open at the instant, unless its topic has been deleted or
//	    purged since.
//	B2  They have none that had finished before the first pass.
//	B3  A parent's message is in the file of each child that had not finished it at the instant.
//	    One beyond the parent's second mark is in no file of its family.
//	B4  If the file of an ordered topic has two jobs of a key, it has those between them.
//	B5  A restore stores each line once, wherever it is interrupted.
//	B6  No file is replaced while it has a message that its successor lacks.
//
// # Files
//
//	snapshot.go      passes and rounds; snapshot_*.go have children, order and holds
//	reader.go        marks and lists, through outages
//	topic_file.go    a topic's file while it is written; stage.go is where
//	backup.go        adds settings and users, in a manifest
//	export.go        puts the files in their places
//	import.go        checks a file and produces it; target.go and batches.go also serve a restore
//	restore*.go      checks a backup, and brings it back
package backup
