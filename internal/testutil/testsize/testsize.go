// Package testsize scales enumerations and randomized tests to the time available, and fixes
// their [Seed]. NARAD_TEST_SIZE selects the size:
//
//	short     go test        seconds per package
//	medium    make medium    adds real processes; what .ci/run runs for most packages
//	long      make long      full enumerations, and real clusters under faults; see .ci/explore
//	soak      make soak      hours, on a quiet machine
//
// Exceptions for single packages may follow the size, as in "medium narad/wal=long". Without the
// variable, tests are short, and benchmarks and fuzzing are medium. The -short flag overrides it.
package testsize

import (
	"flag"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
)

// Size is the thoroughness of a test run.
type Size int

// The sizes, in ascending order.
const (
	Short Size = iota
	Medium
	Long
	Soak
)

const variable = "NARAD_TEST_SIZE"

var names = []string{"short", "medium", "long", "soak"}

// selected is the size that the environment selects for this test binary.
var selected Size

// init panics on an unknown size, so that a typo cannot silently shrink a CI run.
func init() {
	setting := os.Getenv(variable)
	if setting == "" && (hasFlag("bench") || hasFlag("fuzz")) {
		setting = names[Medium]
	}
	var err error
	if selected, err = parse(setting, testedPackage()); err != nil {
		panic(err)
	}
	if selected == Short { // rapid scales its checks by this flag
		testing.Init()
		if err := flag.Set("test.short", "true"); err != nil {
			panic(err)
		}
	}
}

// hasFlag reports whether a test flag with this prefix is given. It works before flags are parsed.
func hasFlag(prefix string) bool {
	return slices.ContainsFunc(os.Args, func(arg string) bool {
		return strings.HasPrefix(arg, "-test."+prefix)
	})
}

// testedPackage returns the import path of the package that this binary tests.
func testedPackage() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return ""
	}
	return strings.TrimSuffix(info.Path, ".test")
}

// parse returns the size that a setting gives to a package. The last word that applies wins.
func parse(setting, pkg string) (Size, error) {
	size := Short
	for word := range strings.FieldsSeq(setting) {
		target, name, isException := strings.Cut(word, "=")
		if !isException {
			target, name = pkg, word
		}
		i := slices.Index(names, name)
		if i < 0 {
			return 0, fmt.Errorf("%s names the size %q; want one of %q", variable, name, names)
		}
		if target == pkg {
			size = Size(i)
		}
	}
	return size, nil
}

func current() Size {
	_ = os.Getenv(variable) // the test cache does not notice what init has read
	if testing.Short() {
		return Short
	}
	return selected
}

// AtLeast reports whether this run has size s or a larger one. Like [testing.Short], it must not be
// called before flags are parsed.
func AtLeast(s Size) bool { return current() >= s }

// Pick returns the value for this run's size. The arguments correspond to Short, Medium, Long and
// Soak, and the last one given also covers the larger sizes.
func Pick[T any](short T, larger ...T) T {
	values := append([]T{short}, larger...)
	return values[min(int(current()), len(values)-1)]
}

// Race reports whether the race detector is on. It makes sync.Pool drop items at random, so counts
// of allocations mean nothing under it.
func Race() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}

// RequireUnlessRace is like [Require], but never skips under the race detector. .ci/explore runs
// the detector at the short size, so it would otherwise miss a slow test of concurrent code.
func RequireUnlessRace(t testing.TB, s Size) {
	t.Helper()
	if !Race() {
		Require(t, s)
	}
}

// Require skips the test unless this run has size s or a larger one.
func Require(t testing.TB, s Size) {
	t.Helper()
	if !AtLeast(s) {
		t.Skipf("runs with %s=%s", variable, names[s])
	}
}
