package modelcheck

import (
	"math/rand/v2"
	"slices"
	"time"
)

// Ends explores like All, and then looks for a run that goes round in a circle.
func Ends[S comparable](m Model[S], limit int) Result {
	s := visit(m, limit)
	if !s.Complete {
		return s.Result
	}
	// Take away each state that nothing leads to, again and again. Each remaining state is on a
	// circle or behind one.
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
	for range s.states { // backwards until the walk is on the circle for sure
		last = before[last]
	}
	s.Wrong = "this can go on for ever"
	s.Story = append(s.story(last, ""), "From here on, again and again:")
	var circle []string
	for at := last; len(circle) == 0 || at != last; at = before[at] {
		circle = append(circle, s.step(before[at], s.states[at], ""))
	}
	slices.Reverse(circle)
	s.Story = append(s.Story, circle...)
	return s.Result
}

// Walk takes random walks, for worlds that are too large to see completely.
func Walk[S comparable](m Model[S], seed uint64, walks, length int) Result {
	began, random := time.Now(), rand.New(rand.NewPCG(seed, 1))
	var result Result
	for range walks {
		s := &search[S]{model: m, states: []S{m.Start()}, parent: []int32{-1}}
		for at := int32(0); at < int32(length) && s.Wrong == ""; at++ {
			var to S
			count := 0
			m.Next(s.states[at], false, func(next S, wrong, _ string) {
				if count++; s.Wrong == "" && (wrong != "" || random.IntN(count) == 0) {
					to, s.Wrong = next, wrong
				}
			})
			if count == 0 {
				break
			}
			s.states, s.parent = append(s.states, to), append(s.parent, at)
		}
		result.States += len(s.states)
		result.Depth = max(result.Depth, len(s.states)-1)
		if s.Wrong != "" {
			result.Wrong, result.Story = s.Wrong, s.story(int32(len(s.states)-1), s.Wrong)
			break
		}
	}
	result.Took = time.Since(began)
	return result
}
