// Package metastore stores the topics and users of a node. A topic has settings, schemas and an
// incarnation; a user has a password hash and grants.
//
// [Store] is the interface. It has three implementations:
//
//   - [Local] is for one node, with two files in a directory.
//   - Package internal/metastore/raft has the replicated one.
//   - [Memory] stands for the replicated one in simulations.
//
// All of them share [State], [Change] (one step from a state to the next), and [Replica], which
// serves reads and plans changes.
//
// # Invariants
//
//	M1  A change that returned nil is durable. Every later open finds it.
//	M2  Every open finds a prefix of the changes, in their order. A change that returned an
//	    error, or whose answer was lost, is in the prefix or not. It is never there in part, or
//	    after a later one.
//	M3  Readers see only durable state. A change is synced before it becomes visible. An open
//	    writes all that it found again before it serves any of it.
//	M4  Two topics never have names that differ only in case.
//	M5  Name, creation time and visibility timeout of a topic never change. Its partitions
//	    never become fewer. Its ID changes only by a replacement: no state shows the name
//	    without an incarnation in between.
//	M6  After a failed write or sync the store refuses changes until it is opened again. Reads
//	    go on.
//	M7  The schema of a topic has the versions 1, 2, … No version changes, or is removed before
//	    the topic. A replacement keeps them.
//	M8  A change of a password leaves the grants, and a change of grants leaves the password.
//	    The owner of a topic is an existing user. Deleting the user removes the owner from its
//	    topics in the same step.
//	M9  As soon as a state has members, each partition has an assignment. The change that creates
//	    a partition also assigns it. A dead mark changes no assignment.
//	M10 No change is above the level of a member.
//	M11 A child has one parent and no children, and both name each other. It has the schema
//	    versions of its parent. The parent's retention is an hour longer than its delay.
//	M12 A guarded change is applied only to a state that its guards have accepted.
//
// # Files
//
// All numbers are little-endian, all checksums CRC-32C. Both files begin with a header of 64 bytes:
//
//	offset  size
//	     0     8  magic, "NARADMSS" (snapshot) or "NARADMSJ" (journal)
//	     8     2  version, 2; 1 is read
//	    10     2  zero
//	    12     4  checksum over bytes [0, 12) and [16, end of the checksummed part)
//	    16    16  identity of the store, random, the same in both files
//	    32     8  sequence: of the last change in the snapshot, or before the first in the journal
//	    40     4  topic count (snapshot; zero in the journal)
//	    44     4  payload length in bytes (snapshot; zero in the journal)
//	    48    16  two cells (journal; zero in the snapshot)
//
// The snapshot, topics.snapshot, is a header and its payload. The payload is the JSON object
// {"topics":[…],"users":[…]}, both sorted by name. A topic includes its schemas. In version 1 the
// payload is the array of topics. The checksum covers the whole file.
//
// The journal, topics.journal, is a header and then one entry for each change. The checksum of the
// header covers its first 48 bytes and 16 zeros.
//
// A cell confirms that all changes up to a number are durable in the journal. Change s uses cell s
// mod 2. So an unfinished write leaves the other cell intact. A cell with a wrong checksum confirms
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
//
// Version 1 has no schemas and no users.
//
// The snapshot already contains the entries up to its own sequence. They are skipped.
//
// # Crash safety
//
// A change appends its entry, syncs, confirms it in its cell, syncs, and publishes the new state.
// The first sync is the commit point. After a crash before it, the entry may be there completely,
// in part, or not at all.
//
// A compaction runs at every open, and before a change that finds a long journal. It replaces the
// snapshot, then replaces the journal by an empty one with the sequence of the snapshot. Each
// replacement is atomic and durable before the next step. After a crash between the two, the
// snapshot covers all entries of the journal. If a power failure took the last entries, it covers
// the remaining ones.
//
// A creation writes the empty journal, then the empty snapshot. So a journal without entries and
// without a snapshot is an unfinished creation. A snapshot without a journal is damage.
//
// An open reads entries up to the first one that is incomplete or has a wrong checksum. The journal
// ends there if no valid entry follows and the bad one was not confirmed: it is a change that was
// never answered. Otherwise it is damage. A journal that ends before the last confirmed change is
// damage too. On damage the open fails with a [*CorruptError], because it must not forget changes.
//
// # Files of this package
//
//	store.go, topic.go, schema.go, user.go, name.go   Store, errors, and rules for valid objects
//	change.go, state.go, records.go                   one change; immutable states; their pieces
//	member.go, assignment.go, level.go                members, owners, and changes that all know
//	ended.go                                          deletions that a member may not know yet
//	replicated.go                                     Replicated, the store of a cluster
//	replica.go                                        reads, and plans of changes
//	local.go, open.go, format.go                      Local: changes; open and compaction; bytes
//	memory.go                                         Memory
//	inspect.go                                        functions for tools
package metastore
