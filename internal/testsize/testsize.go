// Package testsize scales enumerations and randomized tests to the time available, and fixes
// their [Seed].
//
//	Short    go test -short          seconds per package
//	Default  go test                 a few minutes in all
//	Long     NARAD_TEST_SIZE=long    make long; CI runs some packages, the nightly all
//	Soak     NARAD_TEST_SIZE=soak    make soak; hours, on a quiet machine
package testsize

import (
	"fmt"
	"os"
	"slices"
	"testing"
)

// Size is the thoroughness of a test run.
type Size int

// The sizes, in ascending order.
const (
	Short Size = iota
	Default
	Long
	Soak
)

var names = []string{"short", "default", "long", "soak"}

// current panics on an unknown size, so that a typo cannot silently shrink a CI run.
func current() Size {
	name := os.Getenv("NARAD_TEST_SIZE")
	i := slices.Index(names, name)
	switch {
	case testing.Short():
		return Short
	case name == "":
		return Default
	case i >= 0:
		return Size(i)
	}
	panic(fmt.Sprintf("NARAD_TEST_SIZE is %q; want one of %q", name, names))
}

// AtLeast reports whether this run has size s or a larger one. Like [testing.Short], it must not be
// called before flags are parsed.
func AtLeast(s Size) bool { return current() >= s }

// Pick returns the value for this run's size. The arguments correspond to Short, Default, Long and
// Soak, and the last one given also covers the larger sizes.
func Pick[T any](short T, larger ...T) T {
	values := append([]T{short}, larger...)
	return values[min(int(current()), len(values)-1)]
}

// Require skips the test unless this run has size s or a larger one.
func Require(t testing.TB, s Size) {
	t.Helper()
	if !AtLeast(s) {
		t.Skipf("runs with NARAD_TEST_SIZE=%s", names[s])
	}
}
