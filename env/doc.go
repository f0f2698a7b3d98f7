// Package env gives code access to the world beside the disk: clocks, tasks, blocking, randomness,
// and sessions between nodes. Code that must run in the simulator uses an [Env] for all of them,
// and nothing else.
//
// An Env is a struct. In the real world its backend is nil, so production pays one predicted branch
// and no interface call. The simulator (package sim) provides the other [Backend].
//
//   - Clocks: [Env.Now] is monotonic, for leases and time-outs. [Env.Wall] is the wall clock. It is
//     only stamped into records and compared for retention; leases never use it.
//   - Tasks: [Env.Go] starts one. A task blocks only through a [Waiter], a binary permit. [Mutex],
//     [Event], [Group] and [Queue] are plain code over it, so both worlds run the same code.
//   - Locks: a sync.Mutex is right for memory, as long as no task holds it during a call that can
//     park (file I/O, Park, messages). A lock that must span I/O is a [Mutex].
//   - Randomness: [Env.Seed] and [Env.Stream] fork named streams. A new draw in one place does not
//     change any other stream.
//   - Peers: a [Net] opens sessions to other nodes. Only a node of a cluster has one.
//
// Files: env.go (Env, Backend), time.go (Instant, Wall), waiter.go, relay.go (waking many tasks),
// yield.go, sync.go (Mutex, Event, Group, Queue), stream.go, net.go. The suites in package envtest
// hold both worlds to the same behaviour.
package env
