// Package workload runs Narad under deterministic simulation. A run consists of real engines on
// simulated machines, well- and badly-behaved clients, and a nemesis: a task that crashes, pauses
// and stops the nodes. All randomness comes from the [sim.World], so a seed determines the entire
// run. Use [Run] for one seed, and package campaign to run many or to minimize a failure.
//
// A run has five phases: traffic under faults; healing; the drain, in which every accepted message
// must be delivered and acked; a graceful restart, after which nothing may be redelivered; and
// usually a scenario, which scripts a rare situation.
//
// To read the package, start with plan.go, which shows what a seed decides, and follow the phases
// in run.go. The files cluster*.go do the same for the cluster profile
// (docs/internals/simulated-cluster.md).
package workload
