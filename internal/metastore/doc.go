// Package metastore stores a node's or cluster's metadata: topics with their settings, schemas and
// fan-out links, users, members and partition assignments, and remotes.
//
// [Store] has three implementations:
//
//   - [Local] serves a single node from two files in a directory.
//   - Package cluster/metaraft replicates with hashicorp/raft.
//   - Package sim/quorum simulates a whole cluster's store, including membership.
//
// All of them share the immutable [State], the [Change] that leads from one state to the next, and
// [Replica], which serves reads and plans changes.
//
// # Invariants
//
//	M1  A change that returned nil is durable: every later open finds it.
//	M2  Every open finds a prefix of the changes. A change that returned an error, or whose
//	    response was lost, may or may not be in it, but never partially or out of order.
//	M3  Readers see only durable state. A change is synced before it becomes visible, and an
//	    open rewrites everything it found before serving any of it.
//	M4  No two topics have names that differ only in case.
//	M5  A topic's name and creation time never change, nor does a plain topic's visibility
//	    timeout. Its partition count never decreases, and once tracked it stays tracked. Its ID
//	    changes only by replacement, which is atomic: no state in between lacks the name.
//	M6  After a failed write or sync the store rejects changes until it is reopened. Reads
//	    continue.
//	M7  A topic's schema versions are numbered 1, 2, … A version never changes, is removed only
//	    with its topic, and survives a replacement.
//	M8  Changing a password preserves the grants, and vice versa. A topic's owner is an existing
//	    user: deleting a user atomically clears the owner of their topics.
//	M9  Once a state has members, every partition has an assignment. The change that creates a
//	    partition also assigns it. Marking a member dead changes no assignment.
//	M10 No change exceeds any member's feature level.
//	M11 A child has one parent and no children, and parent and child refer to each other. The
//	    child has its parent's schema versions. If the parent expires messages, its
//	    retention exceeds the child's delay by at least an hour. A child is not fanout-only.
//	M12 A guarded change is applied only to a state that its guards have accepted.
//	M13 The children and the dead-letter topic of a tracked topic are tracked. A dead-letter
//	    topic exists, is not a child and has no schema. Dead-letter and fan-out links form no
//	    cycle. Deleting a topic atomically removes the dead-letter links to it.
//	M14 Only the change that deletes or replaces an incarnation adds its topic tombstone. The
//	    newest [MaxTopicTombstones] are kept.
//
// # Files
//
// All integers are little-endian and all checksums are CRC-32C. Both files begin with a 64-byte
// header:
//
//	offset  size
//	     0     8  magic, "NARADMSS" (snapshot) or "NARADMSJ" (journal)
//	     8     2  version, 2 to 4
//	    10     2  zero
//	    12     4  checksum over bytes [0, 12) and [16, end of the checksummed part)
//	    16    16  identity of the store, random, the same in both files
//	    32     8  sequence: of the last change in the snapshot, or before the first in the journal
//	    40     4  topic count (snapshot; zero in the journal)
//	    44     4  payload length in bytes (snapshot; zero in the journal)
//	    48    16  two cells (journal; zero in the snapshot)
//
// The snapshot, topics.snapshot, is a header and its payload. The payload is the JSON object
// {"topics":[…],"users":[…]}, both sorted by name. A topic includes its schemas. The checksum
// covers
// the whole file.
//
// The journal, topics.journal, is a header followed by one entry per change. The header checksum
// covers its first 48 bytes and 16 zeros.
//
// A cell confirms that all changes up to a given number are durable in the journal. Change s uses
// cell s mod 2, so a torn write leaves the other cell intact. A cell with a bad checksum confirms
// nothing.
//
//	offset  size
//	     0     4  number of the change; the first one of the journal is 1; zero: none
//	     4     4  checksum over the store's identity and the change's sequence
//
// An entry:
//
//	offset  size
//	     0     4  payload length n, 1 … 1048576
//	     4     4  checksum over the store's identity, bytes [0, 4) and bytes [8, 16+n)
//	     8     8  sequence, one more than in the previous entry
//	    16     n  payload: a JSON object
//
// The payload has "op" and its subject:
//
//	create, append-schema                                "topic":{…}, with the document as "schema"
//	update, replace, delete                              "topic":{…}
//	create-user, set-password, set-grants, delete-user   "user":{…}
//	create-, reencrypt- and delete-access-key            "access_key":{…}
//
// Version 3 adds the fields of [Retry]. A snapshot has it if a topic is tracked. The journal has it
// from just before the first such change, and keeps it. Version 4 likewise adds topic tombstones.
// Version 1 is an [OldFormatError].
//
// Journal entries up to the snapshot's sequence are skipped, because the snapshot contains them.
//
// # Crash safety
//
// A change appends its entry, syncs, confirms it in its cell, syncs again, and publishes the new
// state. The first sync is the commit point. A crash before it may leave the entry complete, torn
// or absent.
//
// Compaction runs on every open, and before a change if the journal is long. It replaces the
// snapshot, then replaces the journal with an empty one starting at the snapshot's sequence. Each
// replacement is atomic and is durable before the next step. After a crash between the two, the
// snapshot covers every journal entry, even if a power loss has dropped the last ones.
//
// Creating a store writes the empty journal, then the empty snapshot. An empty journal without a
// snapshot is therefore an interrupted creation, whereas a snapshot without a journal is
// corruption.
//
// Opening reads entries up to the first that is incomplete or fails its checksum. If that entry was
// never confirmed and no valid entry follows, it is an unacknowledged change and the journal ends
// there. Anything else is corruption, as is a journal that ends before the last confirmed change.
// Opening then fails with a [*CorruptError] rather than lose changes.
//
// # Reading order
//
// store.go has the contract, and state.go and change.go the state machine behind it. placement.go
// answers where partitions are. local.go and open.go implement the crash safety described above.
package metastore
