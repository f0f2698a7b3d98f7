// Package modelcheck is an explicit-state model checker for small protocol models. It searches
// breadth first, so the first violation it finds has the shortest trace. The models are in the
// subpackages move and voter.
package modelcheck

import (
	"fmt"
	"hash/maphash"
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
func All[S comparable](m Model[S], limit int) Result {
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
				s.Violation = wrong
				if wrong != "" {
					s.Trace = s.trace(int32(len(s.states)-1), wrong)
				}
			}
		})
	}
	s.Complete = s.Violation == "" && len(s.states) < limit
	s.States, s.Took = len(s.states), time.Since(began)
	return s.Result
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
