package modelcheck

import (
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// Healing is a model that must be able to reach a good final state once faults stop.
type Healing[S comparable] interface {
	Start() S
	// Steps emits every possible step. Progress must not depend on the steps marked as faults.
	Steps(s S, emit func(to S, fault bool, desc string))
	// Broken returns the invariant that s violates, or "".
	Broken(s S) string
	// Good reports whether s is an acceptable final state.
	Good(s S) bool
	// Stuck describes a state from which no good state is reachable.
	Stuck(s S) string
}

// Heals explores breadth first and reports the shortest trace to a broken state. If there is none,
// it reports a state from which no good state is reachable without further faults.
func Heals[S comparable](m Healing[S]) (r Result) {
	defer func(start time.Time) { r.Took = time.Since(start) }(time.Now())
	states, parent := []S{m.Start()}, []uint32{0}
	number := map[S]uint32{states[0]: 0}
	var edges []uint32 // fault-free transitions, grouped by source state
	first := []int{0}  // index in edges of each state's first transition
	trace := func(n uint32) (lines []string) {
		for ; n != 0; n = parent[n] {
			lines = append(lines, "")
			m.Steps(states[parent[n]], func(to S, _ bool, line string) {
				if to == states[n] {
					lines[len(lines)-1] = line
				}
			})
		}
		slices.Reverse(lines)
		return lines
	}
	for at, level := 0, 1; at < len(states); at++ {
		if at == level { // all states of one depth are done
			r.Depth, level = r.Depth+1, len(states)
		}
		r.States = at + 1
		r.Violation = m.Broken(states[at])
		if r.Violation != "" {
			r.Trace = trace(uint32(at))
			return r
		}
		m.Steps(states[at], func(to S, fault bool, _ string) {
			n, known := number[to]
			if !known {
				n = uint32(len(states))
				number[to] = n
				states, parent = append(states, to), append(parent, uint32(at))
			}
			if !fault && n != uint32(at) {
				edges = append(edges, n)
			}
		})
		first = append(first, len(edges))
	}
	r.Complete = true
	if bad := stuck(m, states, edges, first); bad >= 0 {
		r.Violation = "no good state is reachable: " + m.Stuck(states[bad])
		r.Trace = trace(uint32(bad))
	}
	return r
}

// stuck returns a state from which no good state is reachable, or -1.
func stuck[S comparable](m Healing[S], states []S, edges []uint32, first []int) int {
	good := make([]bool, len(states)) // a good state is reachable
	for n, s := range states {
		good[n] = m.Good(s)
	}
	for changed := true; changed; {
		changed = false
		for n := len(good) - 1; n >= 0; n-- {
			if !good[n] && slices.ContainsFunc(edges[first[n]:first[n+1]], func(to uint32) bool {
				return good[to]
			}) {
				good[n], changed = true, true
			}
		}
	}
	bad := slices.Index(good, false)
	for n, ok := range good {
		if !ok && first[n] == first[n+1] { // the last state of a dead end gives the clearest trace
			bad = n
			break
		}
	}
	return bad
}

// HealsOnWalks takes random walks in which faults stop after some steps. Each must then reach a
// good state.
func HealsOnWalks[S comparable](m Healing[S], seed uint64, walks int) (r Result) {
	defer func(start time.Time) { r.Took = time.Since(start) }(time.Now())
	random := rand.New(rand.NewPCG(seed, 0))
	for range walks {
		s := m.Start()
		r.Trace = nil
		for calm := random.IntN(100); calm > -10_000 && (calm > 0 || !m.Good(s)); calm-- {
			var next S
			choices, line := 0, ""
			m.Steps(s, func(to S, fault bool, desc string) {
				if to != s && (!fault || (calm > 0 && random.IntN(4) == 0)) {
					choices++
					if random.IntN(choices) == 0 {
						next, line = to, desc
					}
				}
			})
			if choices == 0 {
				break
			}
			s = next
			r.States++
			r.Trace = append(r.Trace, line)
			r.Depth = max(r.Depth, len(r.Trace))
			r.Violation = m.Broken(s)
			if r.Violation != "" {
				return r
			}
		}
		if !m.Good(s) {
			r.Violation = "no good state was reached: " + strings.TrimSpace(m.Stuck(s))
			return r
		}
	}
	r.Trace = nil
	return r
}
