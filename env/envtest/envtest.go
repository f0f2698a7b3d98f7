package envtest

import (
	"testing"
	"time"

	"narad/env"
)

// Option relaxes a guarantee that an environment cannot provide.
type Option int

// Loose means that a sleeping task may wake after one that sleeps longer, as on a busy real
// machine. Tests that order tasks by sleeping then check less.
const Loose Option = 1

// Run runs the suite. Each subtest calls world once, which must run body as a task in a fresh
// environment and return when that environment has finished. body waits for the tasks it starts.
func Run(t *testing.T, world func(t *testing.T, body func(e *env.Env)), options ...Option) {
	ordered := true
	for _, o := range options {
		ordered = ordered && o != Loose
	}
	for _, group := range [][]test{waiters, tasks, loops, locks, streams} {
		for _, c := range group {
			t.Run(c.name, func(t *testing.T) {
				ended := false
				world(t, func(e *env.Env) {
					c.run(&T{T: t, Env: e, ordered: ordered})
					ended = true
				})
				if !ended {
					t.Error("the environment finished before the test did: a task is blocked forever")
				}
			})
		}
	}
}

type test struct {
	name string
	run  func(t *T)
}

// T is one test in one environment. Tests use assert rather than FailNow, because they do not run
// on the testing.T's goroutine.
type T struct {
	*testing.T
	*env.Env
	ordered bool // sleeping orders tasks
}

// long exceeds any test's duration, so a wait that reaches it has failed.
const long = 30 * time.Second

// later returns a time that no test reaches.
func (t *T) later() env.Instant { return t.Now().Add(long) }

// moment gives other tasks a chance to run. No test depends on their doing so.
func (t *T) moment() { t.Sleep(time.Millisecond) }
