// Package workload runs Narad under deterministic simulation. A run consists of real engines on
// simulated machines, well- and badly-behaved clients, and a nemesis: a task that injects faults.
// All randomness comes from the [sim.World], so a seed determines the entire run. Use [Run] for one
// seed, [Playing] for a scenario file, and package campaign to run or to shrink many seeds.
//
// # The phases of a run
//
// A run first draws its plan from the seed: the nodes, topics, clients and kinds of fault. A
// [Profile] steers that draw towards one area of the product. Five phases follow:
//
//  1. Traffic. Clients produce and consume, and operators change topics, while the nemesis strikes.
//  2. Healing. All faults end, and every request must succeed again.
//  3. The drain. Well-behaved consumers must get and ack every message that was accepted.
//  4. A graceful restart, after which no acked message may be delivered again.
//  5. Usually a script: Go code that sets up a situation which chance would rarely produce.
//
// A scenario is not a script. It is a file that a user can run, and its steps replace the traffic.
//
// # What judges a run
//
// Two independent layers judge a run, and the first violation ends it.
//
// The history is a record of every client call and every fault. After each run, package history
// checks it against the guarantees. This layer sees a bug only once a client has been harmed.
//
// The checkers of package check see bugs earlier. Each node has one, which compares the engine's
// events with a model of each partition and with the simulated disk. Those models assume one copy
// of each partition, ordinary leases, and disks that never go back in time. In a run that breaks
// one of these assumptions, the nodes are black boxes: the history and the checks of outside.go
// judge them.
//
// Faults make some deviations legitimate, such as a failed produce on a full disk. A check then
// asks for a waiver, naming the deviation and the fault that may have caused it. Without such a
// cause, the run fails. Waivers are counted, so that a campaign shows how much went unchecked.
//
// # Terms
//
// docs/internals/node.md defines the product's terms, such as incarnation, frontier, ledger, spill
// log and pump. IDs such as INV-02 refer to docs/requirements.md. This package adds the following.
//
//   - A choice is one random number drawn from the World. Choices are recorded for replay and
//     shrinking, and 0 is the most benign value. Adding a draw shifts all later choices, and so
//     changes what every seed does. The function derive decides from the seed without a draw.
//   - A feature is an optional part of a plan, such as tracked topics or a remote child.
//   - A strike is one fault that the nemesis injects. A fault is armed, or aimed, if it waits for a
//     particular file call or point instead of taking effect at once.
//   - A point is a named place in the product's code, usually inside a race window. The simulator
//     can crash a process there, or hold a task there so that others overtake it.
//   - A goal is a counter for a situation that was reached. A check proves nothing about a
//     situation that never occurs, so campaigns demand that certain goals are reached.
//   - True time is the simulator's own clock. Machines' clocks drift from it, and may be stepped.
//   - A prompt cluster has no random delays of disks, links or tasks, only the nemesis's strikes.
//     Only there can checks enforce time bounds.
//   - A member is a node together with its cluster layer. Each has a replica of the metastore,
//     which is unrelated to the replicas of a topic with three copies. Package quorum simulates the
//     metastore's consensus, while the Raft groups of those topics run their real code.
//   - A consume is parked while it waits for a message, and a node is quiescent while all of its
//     tasks are waiting, so that no operation is half done.
//
// # Where to start
//
// Read plan.go, which shows what a seed decides, and then follow the phases in run.go. For a
// cluster, read cluster.go and docs/internals/simulated-cluster.md. For a scenario, read play.go.
//
// # The files
//
// The files with one prefix share a subject, and each begins by saying which situation it creates
// and what is checked. These make up a run:
//
//	run.go        the options, the phases and the result
//	node.go       one machine with its engine and its checker
//	drain.go      healing, the drain and the graceful restart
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
//	history*.go    the record of what clients saw, which package history judges
//	outside.go     the checks of the runs whose nodes the models of package check cannot follow
//	budget.go      limits on steps, calls and tasks, which turn livelocks and leaks into failures
//	rest.go        the check that a node without work stops writing
//	invariants.go  the switch for the product's own expensive assertions
//	watch.go       the hooks through which a report follows a run
package workload
