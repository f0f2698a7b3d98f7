// Package topicdir keeps the directories of topics and partitions in step with the metastore. It
// makes, renames and removes directories. It never looks into a log.
//
//	topics/NAME                  a topic. Only the incarnation in its file is served from it.
//	topics/NAME/p00003           a partition
//	topics/NAME/p00003.KIND-7    a copy of that partition, from epoch 7 (copies.go)
//	topics/NAME.next-ID          the new incarnation of a purge, before it gets the name
//	topics/NAME.stale-ID         an incarnation that is gone; the cleaner removes it
//	topics/NAME.kept-ID          an unknown incarnation that may hold messages (aside.go)
//	owned/ID                     in a cluster: the partitions of an incarnation that are here
//
// A topic may have a name with such an ending. An ending has its meaning only if no topic has the
// name.
//
// # Invariants
//
//	T1  A directory is never removed under the name of its topic. It is set aside first (MOV-09),
//	    or emptied in place if it cannot be renamed.
//	T2  A directory that may hold messages is removed only if the metastore is known to be newer.
//	T3  A directory that was lost is never replaced by an empty one, unless the metastore names a
//	    new volume.
//	T4  In a cluster a partition is used only while it is listed.
//	T5  In a cluster nothing is made or removed before the replica has caught up once.
//
// # Crash safety on a lone node: directories first
//
// Each change commits with one record of the metastore. The steps before the record leave only
// directories that the next start recognises, and the steps after it can be repeated. So a topic of
// the metastore has all its directories, and a missing one was lost. │ is the commit point:
//
//	create  directories, synced │ record
//	        crash before │: the next start removes a directory of no topic, without messages
//	alter   directories of new partitions, synced │ record
//	        crash before │: empty directories, which the next alteration uses
//	purge   t.next-NEW, synced │ record: the name has the new ID; t → t.stale-OLD; t.next-NEW → t
//	        crash before │: t.next-NEW is removed; after: the next start completes the renames
//	delete  a file removal-N in the directory, synced │ record; t → t.stale-OLD
//	        crash after │: the next start sets the directory aside, because of that file
//
// # Crash safety in a cluster: record first
//
// Any node may write the record, and the owner may be down at that time. So the record no longer
// proves that a directory was made. The list in owned/ proves it. Each step below is durable before
// the next one begins:
//
//	arrive  record; make pN, or rename the copy of the move to pN; list it; use it
//	        crash before the list: nobody has used pN, and the steps are repeated
//	leave   record; close it; pN → pN.old-EPOCH; take it off the list
//	        crash before the rename: the steps are repeated. The list has the note of the move, so
//	        a replica that lacks the record serves nothing.
//	delete  record; close it; t → t.stale-OLD; remove the list
//	        crash before the rename: the list proves that this volume knew the topic, so a newer
//	        state without the topic has deleted it
//	purge   a delete, and then each partition arrives
//
// A partition that is listed and missing was lost. It answers errors, and all others are served.
//
// A replica shows committed changes only, in their order. But it may start with an older state than
// the directories have seen. Such a state lacks topics that exist, and assigns partitions that have
// left. So a node first serves only partitions that its list and its replica agree on. The
// comparison needs no quorum. After one Store.Confirm the replica is newer than anything on the
// disk, and it stays newer while the process lives. Only then does the engine call [Tree.Arrange],
// [Tree.Forget], [Tree.Clear] and [Tree.Start].
//
// A list also names its volume. The operator gives a restored directory a new volume, and the
// metastore makes that the heir of the old one. The heir serves each partition as it finds it, and
// makes the missing ones (AVL-16). A list of another volume proves no deletion, because the
// metastore may have been restored, too. Neither does a list that was newer than the replica at a
// start: the replicas of the other nodes may have been rolled back as well.
package topicdir
