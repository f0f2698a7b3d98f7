// Package topicdir keeps topic and partition directories in sync with the metastore. It creates,
// renames and removes directories, and never looks inside a log. It also defines the small files
// that travel with a partition: the fan-out cursors and a copy's manifest.
//
// This package is not a stable API.
//
//	topics/NAME                  a topic; served only for the incarnation in its incarnation file
//	topics/NAME/p00003           a partition
//	topics/NAME/p00003.KIND-7    a copy of that partition from epoch 7 (copies.go)
//	topics/NAME/p00003.used      a replicated partition has had records here ([UsedName])
//	topics/NAME.next-ID          a purged topic's new incarnation, before it takes the name
//	topics/NAME.stale-ID         an ended incarnation, which the cleaner removes (cleaner.go)
//	topics/NAME.kept-ID          a quarantined orphan that may hold messages (orphans.go)
//	owned/ID                     in a cluster, the incarnation's ownership list (list.go)
//
// These suffixes are legal in topic names, so they only have a meaning if no topic has the name.
// The server and the offline tools all parse them with [ParseDir].
//
// # Invariants
//
//	T1  A directory is never removed under its topic's name. It is first marked stale (MOV-09), or
//	    emptied in place if it cannot be renamed.
//	T2  A directory that may hold messages is removed only if its incarnation has a topic
//	    tombstone in the metastore. A topic that is merely missing proves nothing.
//	T3  A lost directory is never replaced by an empty one, unless the metastore assigns a new
//	    volume, or it is a replica's and will be filled.
//	T4  In a cluster, a partition is used only while it is in the ownership list.
//	T5  In a cluster, nothing is created or removed until the replica has caught up once.
//
// # Crash safety in single-node mode: directories first
//
// Each change commits with one metastore record. The steps before it leave only directories that
// the next startup recognizes, and the steps after it are idempotent. A topic in the metastore
// therefore has all its directories, and a missing one was lost. │ marks the commit point:
//
//	create  directories, synced │ record
//	        crash before │: startup removes the orphan, which has no messages
//	alter   new partition directories, synced │ record
//	        crash before │: empty directories remain, which the next alteration reuses
//	purge   t.next-NEW, synced │ record with the new ID; t → t.stale-OLD; t.next-NEW → t
//	        crash before │: t.next-NEW is removed; after │: startup completes the renames
//	delete  │ record with the topic tombstone; t → t.stale-OLD
//	        crash after │: startup finds the tombstone, and marks the directory stale
//
// # Crash safety in a cluster: record first
//
// Any node may write the record, even while the owner is down, so the record no longer proves that
// a directory was created. The ownership list does. Each step below is durable before the next one
// starts:
//
//	arrive  record; create pN, or rename the move's copy to pN; add it to the list; use it
//	        crash before the list is written: pN is unused, and the steps are repeated
//	leave   record; close it; pN → pN.old-EPOCH; remove it from the list
//	        crash before the rename: the steps are repeated. The list records the offer, so a
//	        replica that lacks the record serves nothing.
//	delete  record; close it; t → t.stale-OLD; remove the list
//	        crash before the rename: the steps are repeated
//	purge   a delete, after which each partition arrives
//
// A partition that is listed but missing was lost. Requests for it fail, and the others are served.
//
// A replica shows only committed changes, in order, but it may start from an older state than the
// directories reflect. Such a state lacks topics that exist and assigns partitions that have left.
// A node therefore starts by serving only the partitions on which its lists and its replica agree,
// which needs no quorum. After one Store.Confirm, the replica is newer than anything on disk for
// the rest of the run. Only then does the engine call [Tree.Arrange], [Tree.Forget], [Tree.Clear]
// and [Tree.Start].
//
// A list also records its volume. An operator gives a restored data directory a new volume ID,
// which the metastore makes the old one's successor. The successor serves each partition as it
// finds it, and creates the missing ones (AVL-16).
//
// A replicated topic needs no operator if its list or its incarnation file is corrupt. The list is
// rebuilt like a restored volume's, and the incarnation file is rewritten unless the directory may
// be another topic's.
package topicdir
