// Package check observes the engines on simulated nodes and reports violations of the delivery
// contract. This package is not a stable API.
//
// A [Node] listens to the typed events of one machine's engine across restarts. It compares them
// with the reference models in package model, and fails the simulation at the first violation,
// naming the invariant. Clients report the responses that they received. At the end,
// [Node.Histories] checks the history of each stored copy, and [Node.Drained] checks that every
// accepted message was delivered and acked.
//
// Here a "run" lasts from a process's start to its exit, a "shadow" is the checker's own record of
// some engine state, and "true time" is the simulator's clock, from which machine clocks drift. A
// node is quiescent when all its tasks are waiting for a timer or a client.
//
// A violation names an ID from docs/requirements.md. docs/internals/invariants.md, which is
// generated, leads from each ID to the files and functions that raise it.
//
// In a cluster each volume has a Node, and [Nodes] checks across them, in the files cluster*.go.
//
// Tracked topics (RTY-02 to RTY-14) have their own model of what may be leased. retries.go follows
// their messages, tracked.go their partitions, and ledger.go their files and memory.
//
// Topics that delete acked messages (RCL-01 to RCL-09) are checked in reclaim.go and compact.go.
//
// Package history judges what clients saw, also where the models do not apply. For replicated
// topics, replicas.go adds where records are stored, pause.go the pauses of a topic, and
// majority.go what is on the disks at each 202 and vote.
//
// Under a steady load, progress.go checks that messages arrive and space is freed in time.
//
// A corrupt frame may lose its own records and no others (corruption.go, LOG-12).
//
// A check that tolerates a deviation counts it as a [Waiver], with its cause. waivers.go lists all
// deviations and causes.
//
// A failing disk waives two promises (faults.go). After a failed prime, window write or
// writeout, that partition's INV-08 and INV-09 windows start at the last successful write or sync.
// After a WAL failure, produces may fail until a restart (WAL-11).
//
// A task that the simulator holds at a point extends the deadlines of the work that waits for it,
// and in a cluster counts as a fault of its node (holds.go).
//
// counts.go counts how often the main checks run. The checks themselves are tested by this
// package and by sim/mutants.
package check
