// Package envtest holds every world that an [env.Env] can be to the same behaviour. The real world
// and the simulated one run the same suite, [Run].
//
// The suite tests only behaviour that code may rely on in both worlds. It assumes neither fast
// clocks nor an order between tasks that nothing orders. [RunNet] does the same for the sessions
// between nodes.
//
// Files: envtest.go (Run), waiter.go, tasks.go (clocks, tasks, groups), locks.go (Mutex, Event),
// queue.go, stream.go, net.go.
package envtest
