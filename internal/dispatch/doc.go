// Package dispatch moves accepted messages from the ingress log to the partitions that they are
// for.
//
// The dispatcher reads the ingress log in order, keeps a queue for each destination, and commits
// the queues in batches. A destination that fails, hangs or is full holds up no other one. The
// dispatcher moves the checkpoint of the ingress log, so that the log can remove old files.
//
// It knows records and logs, but no topics: a [Router] finds the [Destination] of each record.
// The engine's partitions are destinations, also those that another node owns.
//
//	d := New(Options{Env: e, Root: root, Router: router, …})
//	log, err := wal.Open(e, dir, wal.Options{OnDurable: d.Durable})
//	err = d.FindParked(nil)  // logs that an earlier life left
//	d.Start(log)
//
// # The life of a record
//
//	ingress log ─► Route ─┬─ a destination ─► send queue ─► commit ─► done
//	                      ├─ none yet ──────► a queue that waits for a destination
//	                      └─ deleted ───────► discarded ─► done
//
//	while the destination              the records of its queue
//	fails, hangs or has a full queue   are skipped ─► read again from the ingress log, in order
//	fails for 3 s, or is marked dead   ─► a live sibling ─► done
//	… and has no live sibling          ─► parked log ─► done ─► destination, once it works
//
// A queue takes no further records while its destination fails or hangs, or when it is full. It
// skips them: it keeps only their numbers, and reads them again when there is room (queue.go). The
// dispatcher reads a limited number of records past the checkpoint, so a destination that takes
// nothing would stop all others in the end. Therefore its records go to a sibling, another
// partition of the topic, after [RerouteAfter] (outage.go). If there is none, they move to a parked
// log, a log of their own, after [ParkAfter] (parked.go).
//
// A commit is in flight from its begin to its end, and a queue has at most one. While it runs, its
// records are never sent a second time. A commit that takes longer than a second loses its slot, so
// that others can run, but the dispatcher still waits for its end. Later records may pass a commit
// that another node does not answer (hung.go).
//
// Commits wait for more records while that helps and harms no consumer (pacing.go).
//
// # The checkpoint
//
// The checkpoint is the lowest record that is not done. A record is done when
//
//   - its destination has confirmed its commit,
//   - a sync covers it in a parked log,
//   - or its topic was deleted.
//
// Records above the checkpoint can be done as well. Only memory knows of them (window.go). After
// a crash the dispatcher reads them again. Each record carries its origin, its place in the ingress
// log, and a destination stores an origin once. The dispatcher first asks each sibling that may
// have the record from a reroute (detour.go).
//
// In a cluster the checkpoint also waits for records that were accepted while the node was out of
// touch (unsure.go).
//
// # Invariants
//
// The numbers are those of package engine, whose list these belong to.
//
//	E2  The checkpoint never passes a message whose commit is not confirmed, by its partition or
//	    by the parked log of that partition (WAL-19). The checkpoint of a parked log passes only
//	    messages that the partition has confirmed.
//	E9  A record of the ingress log is stored in the incarnation that it was accepted for, or
//	    nowhere. It is discarded only if the router reports that this incarnation was deleted.
//	    In a cluster the leader must confirm that, and an unsure record goes to the successor.
//	E11 Between two starts, records of a partition are committed in the order of the ingress log.
//	    A skipped record holds back the later records of its partition. Behind a parked record,
//	    the later ones are parked too. A reroute ends this order.
//	E12 An accepted message is stored once, whatever stopped or failed between its commit and the
//	    checkpoint that passes it. Only damage of the stored copy, or its removal by hand,
//	    leads to a second copy in a partition. A sibling gets a second copy only if the partition
//	    with the first one is away (WAL-20).
//
// # Files
//
//	interface   destination.go events.go
//	tasks       dispatcher.go (reads, and starts commits) commit.go hung.go backlog.go
//	where to    send.go outage.go detour.go detour_files.go unsure.go
//	reading     reader.go unplaced.go (addresses without a destination) window.go
//	queues      queues.go (all of them) queue.go (one) slab.go (its memory) pacing.go
//	parked logs parked.go parked_return.go (delivers them) parked_start.go parked_files.go
package dispatch
