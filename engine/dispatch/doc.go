// Package dispatch moves accepted messages from the ingress WAL to their partitions.
//
// This package is not a stable API.
//
// The dispatcher reads the WAL in order, keeps a queue per destination, and commits each queue in
// batches. A destination that is failing, hung or full does not hold up the others. The dispatcher
// also advances the WAL's checkpoint, which lets the WAL remove old segments.
//
// The package deals in records and logs, not topics: a [Router] maps each record to a
// [Destination]. The engine's partitions are destinations, including those owned by other nodes.
//
//	d := New(Options{Env: e, Root: root, Router: router, …})
//	log, err := wal.Open(e, dir, wal.Options{OnDurable: d.Durable})
//	err = d.FindSpillLogs(nil) // left by a previous run
//	d.Start(log)
//
// # Record lifecycle
//
//	WAL ─► Route ─┬─ a destination ─► send queue ─► commit ─► done
//	              ├─ none yet ──────► a queue that waits for a destination
//	              └─ deleted ───────► discarded ─► done
//
//	if the destination                 its records
//	fails, hangs or has a full queue   are skipped ─► reread from the WAL, in order
//	fails for 3 s, or is marked dead   ─► a live sibling ─► done
//	… and has no live sibling          ─► spill log ─► done ─► destination, once it recovers
//	… and the record has a dedup hash  ─► dedup log ─► done ─► destination, once it recovers
//	is remote, slow and delays others  ─► spill log ─► done ─► destination, at its own pace
//
// A queue that is full, or whose destination is failing or hung, skips new records: it keeps only
// their sequence numbers and rereads them when there is room (queue.go). The dispatcher reads only
// a bounded distance past the checkpoint, so a destination that accepts nothing would eventually
// block all the others. Its records are therefore rerouted to a sibling, another partition of the
// same topic, after [RerouteAfter] (outage.go). If there is no sibling, they move to a spill log
// after [SpillAfter] (spill.go). A record with a dedup hash is never rerouted (dedup.go).
//
// A remote destination that is merely slow can fill that distance too. It is spilled only if an
// idle destination's records are waiting beyond it, so ordinary overload is not (laggard.go).
//
// A queue has at most one commit in flight, and its records are never resent while it runs. A
// commit that takes longer than a second gives up its slot so that others can run, but the
// dispatcher still waits for its result. Later records may overtake a commit to an unresponsive
// node (hung.go). Partitions that are failing, or whose node has a hung commit, leave some slots to
// the others.
//
// Commits linger to form larger batches when that does not hurt consumers (pacing.go). On a quiet
// node, a record can be committed before the WAL has written it (lone.go).
//
// # The checkpoint
//
// The checkpoint is the lowest record that is not done. A record is done when
//
//   - its destination has confirmed its commit,
//   - it is synced in a spill log,
//   - or its topic was deleted.
//
// Records above the checkpoint can be done too, but that is tracked only in memory (window.go), so
// they are dispatched again after a crash. Each record carries its origin, which is its position in
// the WAL, and destinations deduplicate by origin. The dispatcher first checks every sibling that
// may have received the record through a reroute (reroute.go).
//
// In a cluster the checkpoint also waits for provisional records, which were accepted while the
// node's membership lease was expired (provisional.go).
//
// # Invariants
//
// These belong to package engine's list of invariants, and share its numbering.
//
//	E2  The checkpoint never passes a message that neither its partition nor that partition's
//	    spill log has confirmed (WAL-19). A spill log's checkpoint passes only messages that the
//	    partition has confirmed.
//	E9  A WAL record is stored in the incarnation that it was accepted for, or nowhere. It is
//	    discarded only if the router reports that this incarnation was deleted. In a cluster the
//	    leader must confirm the deletion, and a provisional record goes to the successor.
//	E11 Within one run, a partition's records are committed in WAL order. A skipped record holds
//	    back the partition's later records, and once a record is spilled, later ones are spilled
//	    too. A reroute breaks this order.
//	E12 An accepted message is stored once, whatever crashes or fails between its commit and the
//	    checkpoint that passes it. Only corruption or manual removal of the stored copy
//	    leads to a duplicate within a partition. A sibling gets a duplicate only if the partition
//	    with the first copy is unavailable (WAL-20).
//
// # Reading order
//
// Start with destination.go, the contract with the engine. Then follow a record: dispatcher.go has
// the main loop, reader.go queues the record (queue.go), commit.go starts its commit, and send.go
// chooses the partition. The files cited above each handle one kind of failure.
package dispatch
