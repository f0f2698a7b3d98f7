//go:build linux || darwin

// Package probe is the run-time half of automatic mutation. Only instrumented copies of the source
// import it; see package mutants.
//
// This package is not a stable API.
//
// It takes its orders from the environment and reports through a mapped file, so that any program
// or test can be instrumented without a change to its main function.
package probe

import (
	"fmt"
	"os"
	"reflect"
	"syscall"
)

// maxMemory stops a mutant that allocates without bound before it harms the machine.
const maxMemory = 6 << 30

var (
	dropped = -1 // the index of the site that this process drops
	// marks has two bytes for each site: whether it was reached without deciding, and whether it
	// decided. Writers only ever store 1, so they need no lock. It is nil outside a survey.
	marks []byte
)

func init() {
	var cpuSeconds uint64
	var file string
	// Fields that are missing keep their defaults.
	fmt.Sscanf(os.Getenv("NARAD_PROBE"), "%d %d %q", &dropped, &cpuSeconds, &file)
	if cpuSeconds > 0 {
		// A limit on CPU time, unlike a timeout, does not depend on the machine's load.
		must(syscall.Setrlimit(syscall.RLIMIT_CPU, &syscall.Rlimit{Cur: cpuSeconds, Max: cpuSeconds}))
		// Not every system supports this limit.
		_ = syscall.Setrlimit(syscall.RLIMIT_DATA, &syscall.Rlimit{Cur: maxMemory, Max: maxMemory})
	}
	if file == "" {
		return
	}
	f, err := os.OpenFile(file, os.O_RDWR, 0)
	must(err)
	defer f.Close()
	info, err := f.Stat()
	must(err)
	const readWrite = syscall.PROT_READ | syscall.PROT_WRITE
	marks, err = syscall.Mmap(int(f.Fd()), 0, int(info.Size()), readWrite, syscall.MAP_SHARED)
	must(err)
}

// must exits without a stack trace, which would pass for a caught mutant.
func must(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "probe:", err)
		os.Exit(2)
	}
}

// drop records a visit to a site, and reports whether the mutant takes effect.
func drop(site int, decides bool) bool {
	if marks != nil {
		if decides {
			marks[2*site+1] = 1
		} else {
			marks[2*site] = 1
		}
	}
	return site == dropped
}

// True returns b, or true if the site is dropped. It wraps an operand of &&.
func True[B ~bool](site int, b B) B { return B(drop(site, !bool(b))) || b }

// False returns b, or false if the site is dropped. It wraps a guard or an operand of ||.
func False[B ~bool](site int, b B) B { return !B(drop(site, bool(b))) && b }

// Call returns the function f. If the site is dropped, it returns a function that does nothing and
// returns zero values, such as a nil error.
func Call[F any](site int, f F) F {
	if !drop(site, true) {
		return f
	}
	t := reflect.TypeFor[F]()
	return reflect.MakeFunc(t, func([]reflect.Value) (results []reflect.Value) {
		for i := range t.NumOut() {
			results = append(results, reflect.Zero(t.Out(i)))
		}
		return results
	}).Interface().(F)
}
