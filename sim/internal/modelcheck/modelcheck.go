// Package modelcheck is an explicit-state model checker for small protocol models. It searches
// breadth first, so the first violation it finds has the shortest trace. The models are in the
// subpackages token, move, topic and voter.
package modelcheck

import (
	"fmt"
	"hash/maphash"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Model is a state machine to explore.
type Model[S comparable] interface {
	Start() S
	// Next calls emit with each successor of s and its violation, if any. If describe is set, desc
	// describes the step.
	Next(s S, describe bool, emit func(next S, wrong, desc string))
}

// Result is the outcome of a search.
type Result struct {
	States, Depth int
	Complete      bool // every state within the bounds was visited
	Violation     string
	Trace         []string
	Took          time.Duration
}

func (r Result) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d states, depth %d, complete %v, %v", r.States, r.Depth, r.Complete,
		r.Took.Round(time.Millisecond))
	if r.Violation != "" {
		fmt.Fprintf(&b, "\nVIOLATION: %s\n", r.Violation)
		for i, line := range r.Trace {
			fmt.Fprintf(&b, "%3d. %s\n", i+1, line)
		}
	}
	return b.String()
}

// search holds every state found so far and its predecessor.
type search[S comparable] struct {
	Result
	model  Model[S]
	states []S
	parent []int32
	slots  []int32 // hash table of state indexes plus one; 0 is empty
	seed   maphash.Seed
}

// All explores breadth first until it finds a violation, exhausts the state space or reaches limit
// states.
func All[S comparable](m Model[S], limit int) Result { return visit(m, limit).Result }

func visit[S comparable](m Model[S], limit int) *search[S] {
	began := time.Now()
	s := &search[S]{model: m, slots: make([]int32, 1<<16), seed: maphash.MakeSeed()}
	s.add(m.Start(), -1)
	levelEnd := 1
	for at := 0; at < len(s.states) && len(s.states) < limit && s.Violation == ""; at++ {
		if at == levelEnd {
			s.Depth++
			levelEnd = len(s.states)
		}
		m.Next(s.states[at], false, func(next S, wrong, _ string) {
			if s.Violation == "" && (s.find(next) < 0 || wrong != "") {
				s.add(next, int32(at))
				if s.Violation = wrong; wrong != "" {
					s.Trace = s.trace(int32(len(s.states)-1), wrong)
				}
			}
		})
	}
	s.Complete = s.Violation == "" && len(s.states) < limit
	s.States, s.Took = len(s.states), time.Since(began)
	return s
}

// trace walks back from a state and describes each step that led to it.
func (s *search[S]) trace(at int32, wrong string) []string {
	var lines []string
	for ; s.parent[at] >= 0; at = s.parent[at] {
		lines = append(lines, s.step(s.parent[at], s.states[at], wrong))
		wrong = ""
	}
	slices.Reverse(lines)
	return lines
}

func (s *search[S]) step(from int32, to S, wrong string) (desc string) {
	s.model.Next(s.states[from], true, func(next S, bad, line string) {
		if desc == "" && next == to && bad == wrong {
			desc = line
		}
	})
	return desc
}

func (s *search[S]) slot(state S) uint64 {
	at := maphash.Comparable(s.seed, state) & uint64(len(s.slots)-1)
	for s.slots[at] > 0 && s.states[s.slots[at]-1] != state {
		at = (at + 1) & uint64(len(s.slots)-1)
	}
	return at
}

func (s *search[S]) find(state S) int32 { return s.slots[s.slot(state)] - 1 }

func (s *search[S]) add(state S, parent int32) {
	s.states, s.parent = append(s.states, state), append(s.parent, parent)
	if 2*len(s.states) > len(s.slots) {
		s.slots = make([]int32, 2*len(s.slots))
		for i, known := range s.states {
			s.slots[s.slot(known)] = int32(i + 1)
		}
	}
	s.slots[s.slot(state)] = int32(len(s.states))
}

// Emit receives a successor state. desc describes the step, with $a and $b standing for a and b.
type Emit[S comparable] func(next S, desc string, a, b int)

// Protocol is a [Model] whose violations can be detected from a state alone.
type Protocol[S comparable] struct {
	First S
	Steps func(S, Emit[S]) // emits each possible step
	Wrong func(S) string   // "" for a good state
}

// Start implements [Model].
func (p Protocol[S]) Start() S { return p.First }

// Next implements [Model].
func (p Protocol[S]) Next(s S, describe bool, emit func(next S, wrong, desc string)) {
	p.Steps(s, func(next S, desc string, a, b int) {
		if describe {
			desc = strings.NewReplacer("$a", strconv.Itoa(a), "$b", strconv.Itoa(b)).Replace(desc)
		}
		emit(next, p.Wrong(next), desc)
	})
}

// Terminates explores like All and then checks that the state graph has no cycle.
func Terminates[S comparable](m Model[S], limit int) Result {
	s := visit(m, limit)
	if !s.Complete {
		return s.Result
	}
	// Repeatedly remove the states without predecessors. Every state that remains is on a cycle or
	// reachable from one.
	into, before := make([]int32, len(s.states)), make([]int32, len(s.states))
	next := func(at int, each func(to int32)) {
		m.Next(s.states[at], false, func(to S, _, _ string) { each(s.find(to)) })
	}
	for at := range s.states {
		next(at, func(to int32) { into[to]++ })
	}
	free := []int32{0}
	for len(free) > 0 {
		at := free[len(free)-1]
		free = free[:len(free)-1]
		into[at] = -1
		next(int(at), func(to int32) {
			if into[to]--; into[to] == 0 {
				free = append(free, to)
			}
		})
	}
	last := int32(slices.IndexFunc(into, func(n int32) bool { return n > 0 }))
	if last < 0 {
		return s.Result
	}
	for at := range s.states {
		if into[at] > 0 {
			next(at, func(to int32) { before[to] = int32(at) })
		}
	}
	for range s.states { // walk back far enough to be on the cycle
		last = before[last]
	}
	s.Violation = "this can repeat forever"
	s.Trace = append(s.trace(last, ""), "The following steps repeat:")
	var cycle []string
	for at := last; len(cycle) == 0 || at != last; at = before[at] {
		cycle = append(cycle, s.step(before[at], s.states[at], ""))
	}
	slices.Reverse(cycle)
	s.Trace = append(s.Trace, cycle...)
	return s.Result
}

// Walk takes random walks, for models too large to explore exhaustively.
func Walk[S comparable](m Model[S], seed uint64, walks, length int) Result {
	began, random := time.Now(), rand.New(rand.NewPCG(seed, 1))
	var result Result
	for range walks {
		s := &search[S]{model: m, states: []S{m.Start()}, parent: []int32{-1}}
		for at := int32(0); at < int32(length) && s.Violation == ""; at++ {
			var to S
			count := 0
			m.Next(s.states[at], false, func(next S, wrong, _ string) {
				if count++; s.Violation == "" && (wrong != "" || random.IntN(count) == 0) {
					to, s.Violation = next, wrong
				}
			})
			if count == 0 {
				break
			}
			s.states, s.parent = append(s.states, to), append(s.parent, at)
		}
		result.States += len(s.states)
		result.Depth = max(result.Depth, len(s.states)-1)
		if s.Violation != "" {
			result.Violation, result.Trace = s.Violation, s.trace(int32(len(s.states)-1), s.Violation)
			break
		}
	}
	result.Took = time.Since(began)
	return result
}
