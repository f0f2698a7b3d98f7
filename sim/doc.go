// Package sim is the kernel of the deterministic simulator. It provides a seeded scheduler, virtual
// clocks, machines whose disks lose unsynced data in a crash, and a network whose links break. It
// implements [env.Env] and is independent of the code under test: package workload runs engines on
// it, and package check verifies the results. To test a store of your own, begin with package
// storetest.
//
// # Choices
//
// Every random decision in a [World] is a choice, a number in [0,n) returned by [World.Choose]:
// which task runs next, how long an I/O takes, which call fails, what a client does. Choices come
// from a seed or from a recorded sequence. A run is a pure function of its choices, so it can be
// replayed from them, and shrunk or fuzzed by editing them. By convention 0 is the most benign
// choice, and every choice past the end of a sequence is 0. [World.Hash] covers every step, so runs
// that diverge have different hashes.
//
// # Tasks
//
// A task is a coroutine (iter.Pull), and only one runs at a time. The driver, the goroutine that
// called [World.Run], resumes them in turn. A task yields only when it parks, at file and network
// calls, and at [env.Env.Point]. When no task is runnable, virtual time jumps to the next timer. A
// task that blocks outside the simulator (on a channel, or on a sync.Mutex held by a parked task)
// hangs the whole run; the watchdog then reports the task and exits the program.
//
// The outer world, [World.Env], sees true time and has no disk. Clients, supervisors, checkers and
// fault injectors run there and survive every crash. A [Process] runs on a [Machine] and sees that
// machine's clocks, disk and network.
//
// # Crashes
//
//	K1  A crash unwinds every task of the process from where it is parked, before the crashing
//	    call returns, using a private panic that is recovered at the task's root. Deferred
//	    functions run but have no effect.
//	K2  A dead process changes nothing: its file calls return [ErrDead]; Go, Unpark and Send do
//	    nothing; a call that would park unwinds again. Its handles stay dead after the machine
//	    reboots.
//	K3  A file call in progress during a crash may or may not take effect; a write may also be
//	    applied only up to a prefix.
//	K4  When Run returns, every remaining task has been unwound in the same way. No goroutine
//	    leaks.
//
// # Clocks
//
// True time starts at 0. A process's monotonic clock runs at its machine's rate and has a different
// origin in every process; half of them start near zero, as real ones do. The wall clock has an
// offset and can jump. A task that parks with a deadline never times out before its own clock
// reaches it.
//
// # Concurrency
//
// A World and its machines, processes and network are not safe for concurrent use. Call their
// methods from the world's tasks, or from one goroutine while Run is not running. Worlds share no
// state, so many can run in parallel; see [RunParallel].
//
// # Reading order
//
// Start with the driver's loop in world.go, then see how a task is switched (task.go) and how it
// waits (park.go). Machines, disks and the network are built on those three.
package sim
