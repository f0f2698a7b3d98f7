// Package env abstracts everything nondeterministic that a node depends on: clocks, tasks,
// blocking, randomness, sessions between nodes and, through package vfs, the disk. Code that must
// run in the simulator reaches these only through an [Env].
//
// Env is a struct whose backend is nil in production, so each call costs one predictable branch
// rather than an interface dispatch. The simulator (package sim) supplies a [Backend].
//
//   - Clocks: [Env.Now] is monotonic, for leases and timeouts. [Env.Wall] is the wall clock, used
//     only for record timestamps and retention, never for leases.
//   - Tasks: [Env.Go] starts one. A task blocks only on a [Waiter], a binary permit. [Mutex],
//     [Event], [Group] and [Loop] are built on it, so production and simulation share their code.
//   - Locks: a sync.Mutex is fine as long as it is never held across a call that can park (file
//     I/O, Park, network). Use a [Mutex] for a lock that must span I/O.
//   - Randomness: [Env.Seed] and [Env.Stream] fork named streams, so consuming more values from
//     one does not perturb the others.
//   - Peers: a [Net] opens sessions to other nodes. Only a cluster node has one.
//
// The conformance suites in package envtest check that the real and simulated environments behave
// alike.
package env
