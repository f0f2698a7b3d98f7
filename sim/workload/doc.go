// Package workload runs Narad under deterministic simulation. A run consists of real engines on
// simulated machines, well- and badly-behaved clients, and a nemesis: a task that injects faults.
// All randomness comes from the [sim.World], so a seed determines the entire run. Use [Run] for one
// seed, [Playing] for a scenario file, and package campaign to run or to shrink many seeds.
//
// A random run has five phases: traffic under faults; healing; the drain, in which every accepted
// message must be delivered and acked; a graceful restart, after which nothing may be redelivered;
// and usually a script. A script is Go code that sets up a situation which chance would rarely
// produce. A scenario, in contrast, is a file that a user can run, and replaces the first phase.
//
// # Where to start
//
// Read plan.go, which shows what a seed decides, and then follow the phases in run.go. For a
// cluster, read cluster.go and docs/internals/simulated-cluster.md. For a scenario, read play.go.
//
// # The files
//
// The files with one prefix share a subject. These make up a run:
//
//	run.go        the options, the phases and the result
//	node.go       one machine with its engine and its checker
//	drain.go      healing, and the drain
//	cluster*.go   the same for several nodes, with their members, child topics and operators
//	plan*.go      what a seed draws before the run begins, and the limits that shrinking sets
//	client_*.go   producers, consumers and operators, and the responses that they may get
//	fault_*.go    the faults; fault_table.go lists those that all kinds of run share
//	script*.go    the scripts
//
// These add the clients and the checks of one feature:
//
//	load_*.go     tracked, durable and ordered topics, retention, a steady load, and others
//	replicas*.go  topics with three copies
//	restore*.go   restores from backups
//
// These play scenario files:
//
//	play*.go        the steps of a file, and the profiles whose seeds play one
//	situations*.go  the table of short situations, which [EnumeratedProfile] plays
//
// These observe a run. The rules that they apply are mostly in packages history and check:
//
//	history*.go  the record of what clients saw, which package history judges
//	outside.go   the checks of the runs whose nodes the models of package check cannot follow
//	budget.go    limits on steps, calls and tasks, which turn livelocks and leaks into failures
//	rest.go      the check that a node without work stops writing
//	watch.go     the hooks through which a report follows a run
package workload
