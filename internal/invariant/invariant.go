// Package invariant asserts what a package's own code guarantees. An assertion has one of three
// forms:
//
//	invariant.Check(cond, "pkg: what must hold") // cheap, and always on
//	if invariant.Enabled() { t.verify() }        // only in simulation and tests
//	if t.audit.Due(size) { t.verify() }          // likewise, with its cost amortized
//
// A violation panics, because a process whose state is wrong may acknowledge what it has not
// stored, whereas a restart recovers from the disk. An assertion that is always on must therefore
// not depend on bytes from a client, a peer or a disk: bad input gets an error.
//
// The panic runs deferred calls. If one of them takes a mutex that is held at the assertion, unlock
// that mutex with defer, or the process hangs instead of crashing.
//
// A package keeps its longer assertions in invariants.go. They change no state and do not allocate.
package invariant

// enabled is written only during package initialization.
var enabled bool

// Enable turns on the expensive assertions for the whole process. Call it only from an init
// function.
func Enable() { enabled = true }

// Enabled reports whether the expensive assertions are on.
func Enabled() bool { return enabled }

// Check panics unless ok is true. what states the invariant, and should be a constant.
func Check(ok bool, what string) {
	if !ok {
		fail(what)
	}
}

// fail is separate so that Check is inlined as a single branch.
//
//go:noinline
func fail(what string) { panic(Violation(what)) }

// Violation is the value with which [Check] panics. It states the invariant.
type Violation string

// Error implements error.
func (v Violation) Error() string { return "invariant violated: " + string(v) }

// itemsPerCall is how many items of a structure an [Audit] verifies per call, on average.
const itemsPerCall = 4

// Audit paces the verification of a whole structure, so that its cost per operation does not grow
// with the structure. The zero value is ready for use. The structure's lock guards it.
type Audit struct{ credit int }

// Due reports whether to verify a structure of size items now. It is always false unless the
// expensive assertions are on.
func (a *Audit) Due(size int) bool {
	if !enabled {
		return false
	}
	a.credit += itemsPerCall
	if a.credit < size {
		return false
	}
	a.credit = 0
	return true
}
