// Package sim is the kernel of the deterministic simulator. It provides a seeded scheduler, virtual
// clocks, machines whose disks lose unsynced data in a crash, and a network whose links break. It
// implements [env.Env] and does not know which program runs in it: package workload runs engines
// in it, and package check judges them.
//
// # Choices
//
// Every random decision of a [World] is a number in [0,n) that [World.Choose] draws: which task
// runs next, how long an I/O takes, which call fails, what a client does. The choices come from a
// seed or from a recorded sequence. A run is therefore a pure function of its choices: it can be
// replayed from them, and shrunk or fuzzed by editing them. By convention 0 is always the most
// harmless choice, and past the end of a sequence every choice is 0. [World.Hash] sums up every
// step; two runs that differ anywhere have different hashes.
//
// # Tasks
//
// A task is a coroutine (iter.Pull). Only one task runs at a time. The driver, which is the
// goroutine that called [World.Run], resumes the tasks one after the other. A task can be switched
// only where it parks, at file and network calls, and at [env.Env.Point]. When no task can run,
// virtual time jumps to the next timer. A task that blocks for real (on a channel, or on a
// sync.Mutex that another task holds while it parks) stops the world. The watchdog then names that
// task and aborts the program.
//
// The outer world, [World.Env], has true time and no disk. Clients, supervisors, checkers and the
// tasks that inject faults run there and survive every crash. A [Process] runs on a [Machine] and
// sees the clocks, disk and network of that machine.
//
// # Death
//
//	K1  A crash unwinds every task of the process at the place where it is parked, before the
//	    crashing call returns. It uses a private panic that the root of the task recovers.
//	    Deferred functions run, but nothing that they do has an effect.
//	K2  A dead process changes nothing: its file calls return [ErrDead]; Go, Unpark and Send do
//	    nothing; a call that parks unwinds again. This holds for the process, not for the machine:
//	    handles of a dead process stay dead after a reboot.
//	K3  A file call in progress at a crash may have happened or not; a write may also have
//	    happened for a prefix.
//	K4  At the end of Run every remaining task is unwound in the same way. No goroutine stays
//	    behind.
//
// # Clocks
//
// True time starts at 0; the outer world sees it. The monotonic clock of a process runs at the rate
// of its machine and starts at a different reading in every process. The wall clock has an offset
// and can jump. A task that parks until an instant never wakes before its own clock shows that
// instant.
//
// # Files
//
// world.go (World, Run), choice.go (choices, hash), task.go (coroutines, kill), ready.go and
// policy.go (which task runs next), timer.go (heap), park.go (the backend of env), clock.go,
// machine.go, process.go, quiet.go, crash.go, fs.go and access.go (vfs over sim/disk: handles, and
// the course of one call), faults.go, network.go (links), port.go (dials), session.go, place.go and
// stats.go (counters), errors.go, watchdog.go, log.go, trace.go (observers of a run), parallel.go.
//
// A World belongs to one goroutine at a time. Worlds share nothing and run in parallel.
package sim
