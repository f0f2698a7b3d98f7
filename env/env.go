package env

import (
	crand "crypto/rand"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"narad/env/vfs"
)

// Env is one process's view of its environment. Create one with [OS] or [Simulated]. An Env from OS
// is safe for concurrent use; a simulated one may be used only by that simulation's tasks.
type Env struct {
	sim          Backend // nil in production
	fs           vfs.FS
	limitDivisor int           // see Limit
	rounds       *atomic.Int64 // see Rounds; shared with derived Envs, and nil in production
}

// Backend is the simulator's implementation of an Env. Only its own tasks call its methods.
type Backend interface {
	Now() Instant
	Wall() Wall
	// Go starts a task, which runs when the scheduler picks it and never before Go returns.
	Go(name string, fn func())
	// Park blocks the calling task until it can consume w's permit or the clock reaches until. It
	// reports whether it consumed a permit.
	Park(w *Waiter, until Instant) bool
	// Unpark gives w a permit if it has none.
	Unpark(w *Waiter)
	// Point is a named place where the scheduler may switch tasks or inject a crash.
	Point(name string)
	// Seed returns the seed for a new random stream.
	Seed(name string) [32]byte
}

// OS returns the real environment: the operating system's clocks, goroutines and file systems.
func OS() *Env { return &Env{fs: vfs.OS{}} }

// WithFS returns an Env with the same clocks and tasks that uses fs for files.
func (e *Env) WithFS(fs vfs.FS) *Env {
	derived := *e
	derived.fs = fs
	return &derived
}

// WithLimitDivisor returns an Env like e, whose [Env.Limit] divides by d. 0 means 1.
func (e *Env) WithLimitDivisor(d int) *Env {
	derived := *e
	derived.limitDivisor = d
	return &derived
}

// Limit returns the size n at which a batch of work ends. The simulator lowers it, to at least 1,
// so that its few small messages reach it. All nodes of a cluster must get the same result.
func (e *Env) Limit(n int) int { return max(n/max(e.limitDivisor, 1), 1) }

// Simulated returns an Env backed by b and fs.
func Simulated(b Backend, fs vfs.FS) *Env {
	return &Env{sim: b, fs: fs, rounds: new(atomic.Int64)}
}

// origin is where the real monotonic clock starts counting.
var origin = time.Now()

// Now reads the monotonic clock.
func (e *Env) Now() Instant {
	if e.sim == nil {
		return Instant(time.Since(origin))
	}
	return e.sim.Now()
}

// Wall reads the wall clock.
func (e *Env) Wall() Wall {
	if e.sim == nil {
		return Wall(time.Now().UnixNano())
	}
	return e.sim.Wall()
}

// Time is [time.Now], for timestamps and the deadlines of sockets. In simulation it reads the wall
// clock, so use [Env.Now] to measure a duration.
func (e *Env) Time() time.Time {
	if e.sim == nil {
		return time.Now()
	}
	return time.Unix(0, int64(e.sim.Wall())).UTC()
}

// FS returns the environment's file system.
func (e *Env) FS() vfs.FS { return e.fs }

// Go runs fn as a new task. The name appears in the simulator's traces and stacks.
func (e *Env) Go(name string, fn func()) {
	if e.sim == nil {
		go fn()
		return
	}
	e.sim.Go(name, fn)
}

// Point marks a spot inside a critical window, with a name like "wal: written, not synced". The
// simulator may switch tasks or crash the machine there. In production it does nothing.
func (e *Env) Point(name string) {
	if e.sim != nil {
		e.sim.Point(name)
	}
}

// Sleep blocks the task for d.
func (e *Env) Sleep(d time.Duration) {
	e.NewWaiter().ParkUntil(e.Now().Add(d))
}

// Seed returns 32 bytes for a new random stream, different on every call. They come from the
// operating system in production, and are derived from the run's seed and name in simulation.
func (e *Env) Seed(name string) (seed [32]byte) {
	if e.sim == nil {
		crand.Read(seed[:]) // never fails: crypto/rand crashes the process instead
		return seed
	}
	return e.sim.Seed(name)
}

// Stream returns a new random stream; see [Env.Seed].
func (e *Env) Stream(name string) *Stream { return NewStream(e.Seed(name)) }

// Uint64 returns random bits that need not be secret, to tasks that share no [Stream].
func (e *Env) Uint64() uint64 {
	if e.sim == nil {
		return rand.Uint64()
	}
	return e.Stream("bits").Uint64()
}

// Real reports whether this is the real environment. Only peripheral code should ask, for example
// to choose a log format.
func (e *Env) Real() bool { return e.sim == nil }
