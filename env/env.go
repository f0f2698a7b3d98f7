package env

import (
	crand "crypto/rand"
	"time"

	"narad/env/vfs"
)

// Env is the world as one process of one machine sees it. The zero value is not usable: call [OS],
// or let a simulator call [Simulated].
type Env struct {
	sim Backend // nil: the real world
	fs  vfs.FS
}

// Backend is a simulated world. Only tasks of that world call its methods.
type Backend interface {
	Now() Instant
	Wall() Wall
	// Go starts a task; it runs when the scheduler picks it, never inside Go.
	Go(name string, fn func())
	// Park blocks the calling task until w holds a permit, which Park takes, or until the clock
	// reaches until. It reports whether it took a permit.
	Park(w *Waiter, until Instant) bool
	// Unpark gives w a permit unless it holds one.
	Unpark(w *Waiter)
	// Point is a named place where the scheduler may switch tasks or a crash may strike.
	Point(name string)
	// Seed returns the seed of a new random stream.
	Seed(name string) [32]byte
}

// OS returns the real world: the operating system's clocks, goroutines and file systems.
func OS() *Env { return &Env{fs: vfs.OS{}} }

// WithFS returns a world with the same clocks and tasks, and the files of fs.
func (e *Env) WithFS(fs vfs.FS) *Env { return &Env{sim: e.sim, fs: fs} }

// Simulated returns the world that b and fs provide.
func Simulated(b Backend, fs vfs.FS) *Env { return &Env{sim: b, fs: fs} }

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

// FS returns the file systems of this world.
func (e *Env) FS() vfs.FS { return e.fs }

// Go runs fn as a new task. The name appears in traces and stacks of the simulator.
func (e *Env) Go(name string, fn func()) {
	if e.sim == nil {
		go fn()
		return
	}
	e.sim.Go(name, fn)
}

// Point marks a place inside a critical window, with a name like "wal: written, not synced". It
// does nothing in the real world. A simulator may switch tasks or crash the machine there.
func (e *Env) Point(name string) {
	if e.sim != nil {
		e.sim.Point(name)
	}
}

// Sleep blocks the task for d.
func (e *Env) Sleep(d time.Duration) {
	e.NewWaiter().ParkUntil(e.Now().Add(d))
}

// Seed returns 32 bytes for a new random stream. In the real world they come from the operating
// system, in a simulated one from the entropy of the run and the name. Two calls never return the
// same seed within a world.
func (e *Env) Seed(name string) (seed [32]byte) {
	if e.sim == nil {
		crand.Read(seed[:]) // never fails: crypto/rand crashes the process instead
		return seed
	}
	return e.sim.Seed(name)
}

// Stream returns a new random stream; see [Env.Seed].
func (e *Env) Stream(name string) *Stream { return NewStream(e.Seed(name)) }

// Real reports whether this is the real world. Only code at the edges may ask, for example to
// choose a log format.
func (e *Env) Real() bool { return e.sim == nil }
