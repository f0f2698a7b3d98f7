// Package workload runs Narad under deterministic simulation. A run consists of real engines on
// simulated machines, well- and badly-behaved clients, and a nemesis: a task that crashes, pauses
// and stops the nodes. All randomness comes from the [sim.World], so a seed determines the entire
// run. Use [Run] for one seed, [Campaign] for many, and [Shrink] to minimize a failure.
//
// A run has five phases: traffic under faults; healing; the drain, in which every accepted message
// must be delivered and acked; a graceful restart, after which nothing may be redelivered; and
// usually a scenario, which scripts a rare situation.
//
// Files: run.go (Options, Run, Result), plan.go (what a seed decides), profile.go (what each
// profile stresses), node.go (a node and its restarts), producer.go, consumer.go, operator.go
// (topic changes), nemesis.go, faults.go (transient disk faults), lyingdisk.go, drain.go,
// scenario*.go, campaign.go (many seeds in parallel), limits.go, shrink.go and fingerprint.go
// (minimizing failures), case.go (plan files) and watch.go (observing a run).
//
// The files cluster*.go hold the cluster profile (docs/internals/simulated-cluster.md), and
// tracked.go what tracked topics add to a run.
package workload
