// Package torture tests real server processes under HTTP load. It repeatedly kills the server with
// SIGKILL, sometimes during recovery, or stops it with SIGTERM, and checks everything that the
// clients observed. Optionally the disk fails for a while or fills up. This package is not a stable
// API.
//
// A cluster follows a [Plan] that kills, stops, freezes, partitions, wipes or replaces its nodes.
// [Workers] run jobs through client.Work meanwhile, and have checks of their own (jobs.go).
//
// SIGKILL leaves all written data in the page cache. Power losses are covered by the simulator and
// by sim/crash.
//
// A run records requests and responses (observed.go), and gives them to [history.Check] with its
// faults (history.go). That judges loss, acks, leases and delays. Torture has rules of its own for
// what needs more knowledge: failure counts and dead letters (retries.go), second copies, and
// handles after a restart. In a cluster, those are excused only by a recorded [Fault] whose effects
// allow it (evidence.go). [Traffic] offers the same clients and checks to a caller that runs its
// own cluster.
package torture
