// Package check observes the engines on simulated nodes, and fails the simulation as soon as one of
// them breaks a promise of docs/requirements.md. This package is not a stable API.
//
// # How a check works
//
// A [Node] is the checker of one machine, and outlives that machine's crashes and restarts. It
// learns what happens from three sources:
//
//   - The engine reports each of its steps as a typed event (see [Node.Listen]).
//   - The workload reports what its clients send and receive, and which faults it injects.
//   - The simulated disk can say at any instant what a power loss would destroy.
//
// From these the checker keeps its own record of the state that the engine should be in, partly in
// the reference models of package model. It compares each new event with that record. Most checks
// therefore fail at the step that is wrong, long before a client could notice. At the end of a
// simulation, [Node.Drained] and [Messages.Lost] check that every accepted message was delivered
// and acked, and [Node.Histories] checks that the operations on each stored copy were linearizable.
//
// In a cluster each volume (a machine's data directory) has a Node, and [Nodes] checks what spans
// several of them. The models do not cover replicated topics. Package history judges those, and all
// other topics too, from what clients saw. [Replicas] and [Majority] add what it cannot see.
//
// # When a check fails
//
// A violation names a requirement, such as INV-02. docs/requirements.md states the rule, and the
// generated page docs/internals/invariants.md lists the files and functions that raise it. Search
// those for a few words of the message. The comment at the head of each file explains what the file
// demands, and why.
//
// Some faults permit what would otherwise be a violation. For example, a consume may return late if
// its process was not running. A check first finds the deviation, then looks for a cause that
// permits it, and counts the two as a [Waiver]. So a violation means either that the engine is
// wrong, or that a legitimate cause did not reach the checker. waivers.go lists all deviations and
// causes. faults.go, holds.go and cluster_health.go track when the common causes apply.
//
// # Terms
//
// docs/concepts.md explains topics, partitions, leases and acks. The comments here also use these
// terms.
//
//   - True time is the simulator's clock. Each machine's own clocks drift from it.
//   - A run is the life of one process, from its start to its exit. A simulation has many runs.
//   - A task is the simulator's equivalent of a goroutine.
//   - A node is quiescent when all its tasks are waiting for a timer or a client. If work is still
//     due at such a moment, no task is on its way to do it.
//   - A shadow is the checker's own record of some state of the engine.
//   - A goal is a situation that the simulations must reach. It is counted, and never fails a
//     check.
//   - The drain is the end of a simulation, in which clients consume all remaining messages.
//   - A 202 is the response that accepts a produce. It promises that the message is durable.
//   - The dispatcher moves accepted messages from the node's WAL to their partitions. A commit is
//     its write of a batch of records to a partition's log.
//   - A copy is one stored record of a message. A retried produce, for example, makes a second one.
//     A move copies a whole partition, and "the copy of a partition" means its result.
//   - An incarnation is one life of a topic. Deleting the topic ends it, and a purge replaces it
//     with an empty successor of the same name.
//   - An offset is settled once it needs no further delivery, usually because it was acked. The
//     frontier is the offset up to which all are settled. Acks above it are "acked ahead".
//   - The committer saves each partition's frontier and acks. Despite its name, it has nothing to
//     do with the dispatcher's commits. consumer.go explains its terms.
//   - The ack window is the short time before a crash whose acks that crash may undo.
//   - A consume that waits for a message is parked, and is called a waiter. The pump is the task
//     that serves waiters.
//   - A tracked topic keeps a due time and a count of failures for each message, in one ledger per
//     partition. Other topics are plain.
//
// # Files
//
// The checker itself:
//
//	node.go        Node, and the distribution of events to the checks
//	messages.go    what clients produced: nothing is invented, changed or lost
//	waivers.go     all deviations that a check may tolerate, and their causes
//	faults.go      what a failing disk waives
//	holds.go       what a task that the simulator holds up waives
//	goals.go       the situations that the simulations must reach
//	counts.go      how often each of the main checks ran
//	drain.go       whether a node has work left
//	dump.go        the checker's state, for a failure report
//	alarms.go      which events report damage to the operator
//
// From a produce to its partition:
//
//	wal.go         a 202 follows the sync, and the checkpoint follows the commits
//	copies.go      each WAL record is stored once
//	round_robin.go messages without a key are spread over the partitions
//	timestamp.go   a message's timestamp is plausible
//	outage.go      a partition is avoided only while it is unavailable
//	reroute.go     what may happen to messages that are sent to another partition
//	spill.go       messages that wait for their partition in a spill log are not lost
//
// Leases and consumers:
//
//	partition.go   each commit, lease and ack agrees with the model
//	history.go     the operations on each copy are linearizable
//	waiters.go     waiters are served in order, and none is forgotten
//	quiet.go       empty responses, retries of commits, and reads from closed logs
//	supply.go      a batch is as large as it can be
//	fair.go        no partition is starved
//	order.go       goals for the ways in which messages may be reordered
//	replay.go      reading an offset without a lease
//	pause.go       a paused topic delivers nothing
//	limits.go      the concurrency and rate limits of topics and keys
//	progress.go    under a steady load, messages arrive and space is freed in time
//	figures.go     the statistics that a node reports
//	promises.go    clean starts, and nonces that cannot be guessed
//
// Files and memory:
//
//	durable.go     what an event calls durable would survive a power loss
//	names.go       renames and removals happen in a safe order
//	task_rules.go  every task syncs its changes, and misses no wake-up
//	consumer.go    a crash undoes only recent acks
//	window.go      the committer writes the state that it has just read
//	cadence.go     the committer keeps its schedule
//	expected.go    the engine does not take a failed file operation for a success
//	corruption.go  a corrupt frame loses its own records and no others (LOG-12)
//	retention.go   records are removed neither early nor late
//	reclaim.go     topics that delete acked messages (RCL-01 to RCL-09): whole segments
//	compact.go     the same topics: single records
//	idle.go        idle partitions are closed, and failed removals are retried
//	leftovers.go   no needless file remains
//	memory.go      no needless memory remains
//
// Changes to topics:
//
//	lifecycle.go   a create, delete or purge never mixes up two incarnations
//	settings.go    a change of settings takes effect and lasts
//
// Tracked topics (RTY-02 to RTY-14, RTY-16, RTY-17):
//
//	retries.go     a message keeps its attributes, and its delivery count is right
//	tracked.go     due times, failures and dead letters agree with the model
//	schedule.go    when a delay begins and ends
//	leases.go      how long a lease lasts
//	duplicates.go  deduplication by message ID
//	ledger.go      the files and the memory of a ledger
//	named.go       an operator's listings of messages, and actions on them
//	named_ids.go   deleting a message frees its ID
//
// Clusters:
//
//	cluster.go          Nodes
//	cluster_health.go   the record of faults, and when a member is marked dead
//	cluster_topics.go   which incarnations exist, and since when clients know that
//	cluster_copies.go   each stored copy has a cause
//	cluster_loss.go     no accepted message is lost
//	cluster_leases.go   no lease is lost between two nodes
//	cluster_owners.go   a partition has one owner, and a move loses nothing
//	cluster_freezes.go  a stuck move is aborted
//	cluster_members.go  moves to a leaving member, and from a dead one
//	cluster_shares.go   a new member gets its share of the partitions
//	tokens.go           a consumer on one node hears of a message on another
//	tokens_goals.go     the goals for tokens.go
//	children.go         a child topic gets each of its parent's records
//	rpc.go              what the checks learn from requests between nodes
//
// Replicated topics:
//
//	replicas.go    messages stay at their offsets, and children get them once
//	restores.go    what a restore from a backup may lose
//	majority.go    what is on the disks at each 202 and each vote
//
// The checks themselves are tested by this package's tests, and by the bugs that sim/mutants
// plants.
package check
