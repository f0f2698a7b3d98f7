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
// The checks, their files and when they run (IDs are from docs/requirements.md):
//
//	INV-01  provenance                         messages.go   at each delivery
//	INV-02  no loss                            messages.go   after the drain
//	INV-03  202, checkpoint, compaction        wal.go        at each WAL event
//	INV-04  visibility                         partition.go  at each commit, recovery and lease
//	INV-05  one lease at a time, nonces        model         at each lease
//	INV-06  ack, extend, nack                  model         at each; again at the end (history.go)
//	INV-07  settled stays settled, frontier    model         at each lease and ack
//	INV-08  process-crash window               consumer.go   at each open after a crash
//	INV-09  power-loss window                  consumer.go   at each open after a crash
//	INV-10  graceful stop                      model         at the first open after one
//	INV-11  recovery                           model         at each open
//	INV-12  anchor, prime before window        consumer.go   at each committer event
//	INV-13  slot overflow keeps the lowest     consumer.go   at each window write
//	INV-14  consumer.offset                    consumer.go   at each write
//	INV-15  causes of redeliveries and copies  model         at each lease; after the drain
//	INV-16  caps, lowest offset first          model         at each lease
//	INV-17  no lost wake-up                    waiters.go    at quiescence
//	INV-18  each lease is delivered once       waiters.go    at each response, and at quiescence
//	INV-19  order of waiting requests          waiters.go    at each service and put-back
//	INV-20  no promise without a message       tokens.go     at each notification
//	INV-21  token lifecycle                    tokens.go     at each of its steps
//	INV-22  no wait for a timer across nodes   tokens.go     at quiescence, and at the end of a hold
//	INV-23  redelivery in time                 node.go       periodically
//	INV-24  quiet window                       quiet.go      at each empty response
//	INV-25  directories, incarnations, drops   lifecycle.go  at each open, drop and start
//	INV-26  a closed log changes nothing       quiet.go      while a consume holds a closed log
//	INV-28  bounds and order of a batch        messages.go   at each batch that a client receives
//	INV-29  retention                          retention.go  at each removal, jump and recovery
//	INV-31  a produce is accepted              workload      at each produce on a healthy disk
//	INV-32  removed topics leave nothing       lifecycle.go  at the end
//	INV-32  unneeded files are removed         leftovers.go  after the drain
//	INV-32  renames and removals are durable   names.go      at each of them
//	INV-32  memory holds nothing that is over  memory.go     after the drain
//	INV-34  no order is promised               order.go      each way of reordering is a goal
//	INV-35  invalid requests have no effect    workload      at each of them
//	INV-36  harmless damage loses nothing      workload      at the next start; in the drain
//	INV-37  other damage is never silent       workload      on a spare machine, at the end
//	INV-37  no damage, no alarm                alarms.go     at each event before the drain
//	INV-38  changes are synced                 task_rules.go when a task renames, idles or ends
//	INV-39  no idle task has work              task_rules.go at quiescence, now and then
//	ORD-02  no record overtakes another        partition.go  at each commit
//
// In a cluster each volume has a Node, and [Nodes] checks across them:
//
//	INV-01  the record at its offset           cluster_leases.go  at each delivery
//	INV-02  each loss has a cause              cluster_loss.go    in the drain
//	INV-03  a confirmed commit is stored       cluster_copies.go  at each confirmation
//	INV-15  each copy has a cause              cluster_copies.go  at each commit
//	INV-18  a forwarded lease arrives          cluster_leases.go  at each response and redelivery
//	INV-27  forwarded acks                     history.go         at the end; the budget in workload
//	INV-30  one owner; moves keep everything   cluster_owners.go  at each lease, ack and commit
//	INV-31  each error has a cause             cluster_health.go  at each of them
//	INV-33  a child gets each record once      children.go        at each commit; in the drain
//	WAL-20  what permits a second copy         outage.go          at each commit attempt
//	WAL-21  what permits a reroute             outage.go, rpc.go  at each of them
//	AVL-09  dead marks, neither early nor late cluster_health.go  at each; periodically
//
// Some individual requirements have their own checks:
//
//	COM-05, COM-06, COM-09  writeouts in turn, spread, one at a time       cadence.go
//	COM-34, COM-45          no early eviction; removed directories         cadence.go
//	COM-52 to COM-56        warnings and how often they come               cadence.go
//	COM-37, INF-39          a window holds the state of the current table  window.go
//	INF-23                  nonces cannot be guessed                       promises.go
//	REC-07                  no clean start after a crash                   promises.go
//
// Tracked topics (RTY-02 to RTY-14) have their own model of what may be leased. retries.go follows
// their messages, tracked.go their partitions, and ledger.go their files and memory.
//
// Topics that delete acked messages (RCL-01 to RCL-09) are checked in reclaim.go and compact.go.
//
// Where the models do not apply, deliveries.go checks contents, delays, leases and acks from the
// client's side.
//
// Replicated topics are checked from the client's side in replicas.go and pause.go, and on the
// disks, at each 202 and vote, in majority.go.
//
// Under a steady load, progress.go checks that messages arrive and space is freed in time.
//
// Durable leases (SQS-10 to SQS-13) are checked from the client's side, in receipts.go. So are
// ordered topics (ORD-11 to ORD-14, ORD-16), in keys.go.
//
// A corrupt frame may lose its own records and no others (corruption.go, LOG-12).
//
// A failing disk excuses exactly two things (faults.go). After a failed prime, window write or
// writeout, that partition's INV-08 and INV-09 windows start at the last successful write or sync.
// After a WAL failure, produces may fail until a restart (WAL-11).
//
// A task that the simulator holds at a point extends the deadlines of the work that waits for it,
// and in a cluster counts as a fault of its node (holds.go).
//
// counts.go counts how often the main checks run. The checks themselves are tested by this
// package and by sim/mutants.
package check
