// Package fanout copies the records of a parent topic to its children. docs/children.md describes
// that for users.
//
//	owner of a partition of the parent                   owner of a partition of the child
//
//	log ──► feed ─┬► worker ──► sink ──── OpCopy ──────► inbox ──► log
//	          │   ├► worker ──► sink
//	          │   └► …  one for each link
//	    fanout.cursors
//
// A commit of the parent only wakes the feed. All other work happens in tasks of this package.
//
// # Invariants
//
//	F1  A link starts at the offsets in its record of the metastore. They are read after each live
//	    node has dispatched its accepted messages, and before the attach is answered.
//	F2  A cursor passes a record only after the sink has taken it, or after an open log has
//	    reported that the record is gone. Records of the second kind are counted.
//	F3  The file of cursors may lag behind, so a worker may send records again. Each copy has an
//	    origin: link, partition and offset in the parent. The inbox stores no origin twice.
//	F4  A record that is sent again goes to the same partition of the child. So a new layout holds
//	    only above the end of the log, and is durable before its first use.
//	F5  A partition of the child gets the records of one partition of the parent in their order.
//	F6  A worker sends a record only when the wall clock of its node has passed the commit time of
//	    the record plus the delay. After a move, a whole delay of waiting on this node does too.
//	F7  An inbox takes records only for a link that its node knows. A detach is answered when each
//	    node that answers has seen it and has finished its commits.
//	F8  Workers take no lease and move no frontier.
//	F9  Children catch up before a detach, and before their parent is deleted or purged. Whatever
//	    they still lack is reported.
//	F10 No cursor is beyond the end of a log that takes commits. The engine clamps the file when it
//	    opens the log, and a feed reads the file only after that.
//
// # Files
//
//	fanout.go   options; which feeds run on this node
//	feed.go     one partition of a parent: its workers and its file of cursors
//	worker.go   one cursor: read, send, advance
//	delay.go    when a record is due
//	sink.go     the interface to a child
//	local.go    the sink for a topic of this cluster
//	inbox.go    the receiving end of that sink
//	turns.go    bounds the workers that copy at the same time
//	links.go    attach, detach, pause
//	survey.go   questions to all nodes: ends of logs, lag
package fanout
