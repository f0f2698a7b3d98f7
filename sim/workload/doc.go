// Package workload runs simulated worlds. A world has nodes with real engines on simulated
// machines, clients that behave well and badly, and a nemesis: a task that crashes, pauses and
// stops the nodes. Everything random is drawn from the choices of the world, so a seed determines a
// world.
//
// A run has five parts: traffic under faults; the end of the faults; the drain, in which every
// accepted message must be delivered and acked; a graceful restart, after which no message may be
// delivered again; and in most worlds a scene, which plays a rare situation.
//
// Files: run.go (Options, Run, Result), plan.go (what a seed draws), flavour.go (what the world
// stresses), node.go (a node and its restarts), producer.go, consumer.go, operator.go (changes of
// topics), nemesis.go, faults.go (disks that fail for a while), lyingdisk.go, drain.go, scene*.go,
// campaign.go (many seeds on all cores); limits.go, shrink.go, fingerprint.go (smaller worlds that
// fail in the same way), case.go (plan files), watch.go and view.go (observers of a run).
//
// The files cluster*.go have the worlds whose nodes form a cluster (docs/simulated-cluster.md).
package workload
