// Package point lists the named points in Narad's code (env.Env.Point), at which the simulator can
// switch tasks or inject a fault. A test in package workload compares the list with the source.
package point

import (
	_ "embed"
	"iter"
	"strings"
)

// Each line of list has a point's name and a sentence about it.
//
//go:embed points.txt
var list string

// All yields the name of each point, in order, with a sentence about the state at that point.
func All() iter.Seq2[string, string] {
	return func(yield func(name, about string) bool) {
		for line := range strings.Lines(list) {
			name, about, _ := strings.Cut(strings.TrimSpace(line), " | ")
			if !yield(name, about) {
				return
			}
		}
	}
}

// Names returns the names of all points.
func Names() (names []string) {
	for name := range All() {
		names = append(names, name)
	}
	return names
}
