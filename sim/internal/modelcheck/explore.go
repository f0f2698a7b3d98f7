// Package modelcheck visits every state that a small model can reach, nearest states first. So the
// first violation that it finds has the shortest story.
package modelcheck

import (
	"fmt"
	"hash/maphash"
	"slices"
	"strings"
	"time"
)

// Model is a world that can be explored.
type Model[S comparable] interface {
	Start() S
	// Next hands each state that one step leads to, and what is wrong with it, to emit. With tell,
	// story describes the step in plain words.
	Next(s S, tell bool, emit func(next S, wrong, story string))
}

// Result has the findings of a search.
type Result struct {
	States, Depth int
	Complete      bool // everything reachable within the bounds was seen
	Wrong         string
	Story         []string
	Took          time.Duration
}

func (r Result) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d states, depth %d, complete %v, %v", r.States, r.Depth, r.Complete,
		r.Took.Round(time.Millisecond))
	if r.Wrong != "" {
		fmt.Fprintf(&b, "\nWRONG: %s\n", r.Wrong)
		for i, line := range r.Story {
			fmt.Fprintf(&b, "%3d. %s\n", i+1, line)
		}
	}
	return b.String()
}

// search is what is known: each state, and the one that it was reached from.
type search[S comparable] struct {
	Result
	model  Model[S]
	states []S
	parent []int32
	slots  []int32 // a hash table of the states: their number plus one; 0 is free
	seed   maphash.Seed
}

// All explores breadth first until something is wrong, nothing is new, or limit states are known.
func All[S comparable](m Model[S], limit int) Result { return visit(m, limit).Result }

func visit[S comparable](m Model[S], limit int) *search[S] {
	began := time.Now()
	s := &search[S]{model: m, slots: make([]int32, 1<<16), seed: maphash.MakeSeed()}
	s.add(m.Start(), -1)
	levelEnd := 1
	for at := 0; at < len(s.states) && len(s.states) < limit && s.Wrong == ""; at++ {
		if at == levelEnd {
			s.Depth++
			levelEnd = len(s.states)
		}
		m.Next(s.states[at], false, func(next S, wrong, _ string) {
			if s.Wrong == "" && (s.find(next) < 0 || wrong != "") {
				s.add(next, int32(at))
				if s.Wrong = wrong; wrong != "" {
					s.Story = s.story(int32(len(s.states)-1), wrong)
				}
			}
		})
	}
	s.Complete = s.Wrong == "" && len(s.states) < limit
	s.States, s.Took = len(s.states), time.Since(began)
	return s
}

// story walks back from a state and lets each step on the way tell what it did.
func (s *search[S]) story(at int32, wrong string) []string {
	var lines []string
	for ; s.parent[at] >= 0; at = s.parent[at] {
		lines = append(lines, s.step(s.parent[at], s.states[at], wrong))
		wrong = ""
	}
	slices.Reverse(lines)
	return lines
}

func (s *search[S]) step(from int32, to S, wrong string) (story string) {
	s.model.Next(s.states[from], true, func(next S, bad, line string) {
		if story == "" && next == to && bad == wrong {
			story = line
		}
	})
	return story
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
