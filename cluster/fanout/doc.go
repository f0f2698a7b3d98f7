// Package fanout copies a parent topic's records to its children. docs/guides/children.md is the
// user guide.
//
// This package is not a stable API.
//
//	owner of a parent partition                          owner of a child partition
//
//	log ──► feed ─┬► worker ──► sink ──── OpCopy ──────► inbox ──► log
//	          │   ├► worker ──► sink
//	          │   └► …  one for each link
//	    fanout.cursors
//
// A commit to the parent only wakes the feed. All other work happens in this package's tasks.
//
// # Invariants
//
//	F1  A link starts at the offsets in its metastore record. They are read after every live node
//	    has dispatched its accepted messages, and before the attach returns.
//	F2  A cursor passes a record only after the sink has taken it, or after an open log has
//	    reported that the record is gone. The latter are counted as dropped.
//	F3  The cursor file may lag, so a worker may resend records. Each copy has an origin (the link
//	    and the parent's partition and offset), by which the inbox deduplicates.
//	F4  A resent record goes to the same child partition. A new layout therefore applies only above
//	    the end of the log, and is durable before its first use. A parent partition that begins
//	    after the attach starts with the current layout, which is also durable before its first use.
//	F5  A child partition receives the records of each parent partition in order.
//	F6  A worker sends a record only once its node's wall clock has passed the record's commit time
//	    plus the delay. After a move or a restore, waiting a full delay on this node also suffices.
//	F7  An inbox accepts records only for links that its node knows. A detach returns once every
//	    responsive node has seen it and has finished its commits.
//	F8  Workers take no lease and move no frontier.
//	F9  Children catch up before a detach, and before their parent is deleted or purged. Whatever
//	    they still lack is reported.
//	F10 No cursor is past the end of a log that accepts commits. The engine clamps the file when it
//	    opens the log, and a feed reads the file only after that. A replica's cursors arrive
//	    after their records instead. A link without one restarts at the oldest record if its group
//	    has been refounded since the attach, despite F1.
//	F11 A copy has the fields of its record. A redriven record is not copied, because the child
//	    got the message when it was first produced.
//	F12 A copy's hash names the original of its record: the parent's incarnation, partition and
//	    offset. A child therefore drops only what its parent drops, whatever its own settings, and
//	    only if it has that original. If a repeat arrives first, it takes the original's place.
//	    A repeat that may have another key is copied only if its original was not.
//	F13 In a fanout-only parent, the finisher settles a message only if the cursor of every link has
//	    passed it, and one link has copied it. The links and the setting are confirmed after the
//	    cursors were read, so no change that preceded the message's produce is missed.
//	F14 No copy that a purge took from a child partition is resent behind a newer one from the
//	    same parent partition. A copy names the child's incarnation, and a worker saves its cursor
//	    before it uses a new one.
//	F15 An inbox stores nothing while its node may have missed a purge of the child.
//
// Start with sink.go, the contract with a child, and worker.go, which moves one cursor. feed.go
// runs a partition's workers, links.go attaches and detaches children, and catchup.go lets them
// catch up first. finisher.go serves fanout-only parents, and purge.go purged children.
package fanout
