package shrink

import (
	"maps"
	"slices"
)

// tailsPerCandidate is the number of fresh tails tried with each coarse candidate.
const tailsPerCandidate = 6

// fewVariants is the number of variants tried in passes that have many candidates.
const fewVariants = 3

// tailsPerRound is the number of fresh tails that otherTails tries at once.
const tailsPerRound = 48

// passes returns the shrinking passes, coarsest first. smallFirst searches for small runs before
// lowering bounds, which takes many runs of a large input.
func (s *search) passes(smallFirst bool) []pass {
	list := []pass{{"truncate", s.truncate}, {"small runs", s.small}, {"lower bounds", s.lowerBounds}}
	if !smallFirst {
		list[1], list[2] = list[2], list[1]
	}
	return append(list, []pass{
		{"drop parts", s.dropParts},
		{"omit calls", s.omitCalls},
		{"simplify plan", s.simplifyPlan},
		{"other plans", s.otherPlans},
		{"other tails", s.otherTails},
		{"zero by kind", s.zeroByKind},
		{"zero blocks", s.zero},
		{"delete blocks", s.remove},
		{"lower choices", s.lower},
	}...)
}

// pass is one way to look for smaller inputs. It returns an error only when the budget is spent.
type pass struct {
	name string
	run  func() error
}

// all repeats the passes until none of them makes the input smaller.
func (s *search) all(passes []pass) error {
	for before := -1; before != s.accepted; {
		before = s.accepted
		for _, p := range passes {
			s.pass = p.name
			s.report()
			if err := p.run(); err != nil {
				return err
			}
		}
	}
	return nil
}

// with returns the best input so far with other choices.
func (s *search) with(choices []uint32) Input {
	in := s.best
	in.Choices, in.Tail = choices, 0
	return in
}

// dropParts omits whole parts. A slow run leaves time for few candidates, so it begins with the
// boldest: all parts, then all of one kind, and only then single ones.
func (s *search) dropParts() error {
	var kinds []int
	var all []string
	for _, p := range s.outcome.Parts {
		kinds, all = append(kinds, p.Kind), append(all, p.Name)
	}
	if err := s.dropMost(all); err != nil {
		return err
	}
	slices.Sort(kinds)
	kinds = slices.Compact(kinds)
	for _, kind := range kinds {
		if err := s.dropMost(s.partsOf(kind)); err != nil {
			return err
		}
	}
	for _, kind := range kinds {
		for _, name := range s.partsOf(kind) {
			if !slices.Contains(s.partsOf(kind), name) {
				continue // it went with another
			}
			if err := s.drop(name); err != nil {
				return err
			}
		}
	}
	return nil
}

// dropMost omits several parts, or else all but the last, in which the run may have failed.
func (s *search) dropMost(names []string) error {
	if len(names) < 2 {
		return nil
	}
	before := s.accepted
	if err := s.drop(names...); err != nil || s.accepted > before || len(names) == 2 {
		return err
	}
	return s.drop(names[:len(names)-1]...)
}

func (s *search) partsOf(kind int) (names []string) {
	for _, p := range s.outcome.Parts {
		if p.Kind == kind {
			names = append(names, p.Name)
		}
	}
	return names
}

func (s *search) drop(names ...string) error {
	in := s.with(s.best.Choices)
	in.Dropped = slices.Concat(in.Dropped, names)
	_, err := s.try(s.variants(in)[:fewVariants])
	return err
}

// smallRuns is the number of runs generated for each set of small bounds.
const smallRuns = 120

// small looks for fresh small runs with the same failure instead of shrinking a large one. Many
// failures need only a few operations and are common enough in small runs. Half of the runs keep
// the failing run's plan; the rest generate a new one.
func (s *search) small() error {
	if s.Small == nil {
		return nil
	}
	for _, bounds := range s.Small(s.best.Bounds) {
		var candidates []Input
		for i := range smallRuns {
			keep := min(s.outcome.Plan, len(s.best.Choices))
			if i%2 == 1 {
				keep = 0
			}
			candidates = append(candidates, Input{Choices: s.best.Choices[:keep], Tail: s.tail(), Bounds: bounds})
		}
		if found, err := s.try(candidates); found >= 0 || err != nil {
			return err
		}
	}
	return nil
}

// truncate searches for the shortest prefix of the choices that still fails when zeros follow it.
func (s *search) truncate() error {
	for {
		n := len(s.best.Choices)
		var candidates []Input
		// The block passes do the fine-grained work.
		for _, eighths := range []int{0, 1, 2, 4, 6, 7} {
			candidates = append(candidates, s.with(s.best.Choices[:n*eighths/8]))
		}
		if i, err := s.try(candidates); i < 0 || err != nil {
			return err
		}
	}
}

// variants returns the input itself and copies with fresh tails, which start at or after the end of
// the plan.
func (s *search) variants(in Input) []Input {
	list := []Input{in}
	for i := range tailsPerCandidate {
		from := min(s.outcome.Plan, len(in.Choices))
		if i%2 == 1 {
			from += (len(in.Choices) - from) * i / (tailsPerCandidate + 1)
		}
		variant := in
		variant.Choices, variant.Tail = in.Choices[:from], s.tail()
		list = append(list, variant)
	}
	return list
}

// omitCalls omits calls: first whole groups, such as one client's, then ranges of adjacent calls,
// from half of all calls down to single ones. The choices stay the same but are consumed by
// different calls after the first omission, so fresh tails are tried as well.
func (s *search) omitCalls() error {
	tried := map[string]bool{}
	for {
		group := s.largestGroup(tried)
		if group == "" {
			break
		}
		tried[group] = true
		in := s.without(func(c Call) bool { return slices.Contains(c.Groups, group) })
		if _, err := s.try(s.variants(in)); err != nil {
			return err
		}
	}

	for length := len(s.outcome.Calls) / 2; length > 0; length /= 2 {
		for end := len(s.remainingCalls()); end > 0; {
			left := s.remainingCalls()
			end = min(end, len(left))
			part := left[max(0, end-length):end]
			in := s.without(func(c Call) bool {
				return slices.ContainsFunc(part, func(p Call) bool { return p.Number == c.Number })
			})
			if _, err := s.try(s.variants(in)[:fewVariants]); err != nil {
				return err
			}
			end -= length
		}
	}
	return nil
}

// remainingCalls returns the calls that have not been omitted.
func (s *search) remainingCalls() (list []Call) {
	for _, c := range s.outcome.Calls {
		if !slices.Contains(s.best.Without, c.Number) {
			list = append(list, c)
		}
	}
	return list
}

// without returns the best input with further calls omitted.
func (s *search) without(gone func(Call) bool) Input {
	in := s.with(s.best.Choices)
	in.Without = slices.Clone(in.Without)
	for _, c := range s.remainingCalls() {
		if gone(c) {
			in.Without = append(in.Without, c.Number)
		}
	}
	slices.Sort(in.Without)
	return in
}

// largestGroup returns the untried group with the most calls, but never one that contains all
// calls. It returns "" when there is none.
func (s *search) largestGroup(tried map[string]bool) (name string) {
	left := s.remainingCalls()
	size := map[string]int{}
	for _, c := range left {
		for _, g := range c.Groups {
			size[g]++
		}
	}
	for _, g := range slices.Sorted(maps.Keys(size)) {
		if !tried[g] && size[g] < len(left) && size[g] > size[name] {
			name = g
		}
	}
	return name
}

// lowerBounds lowers each bound as far as the run still fails.
func (s *search) lowerBounds() error {
	for k := range s.best.Bounds {
		for {
			least, now := int64(0), s.best.Bounds[k]
			if k < len(s.Least) {
				least = s.Least[k]
			}
			var candidates []Input
			for _, v := range steps(least, now) {
				in := s.with(s.best.Choices)
				in.Bounds = slices.Clone(in.Bounds)
				in.Bounds[k] = v
				if v > least+(now-least)/2 {
					candidates = append(candidates, in)
				} else {
					candidates = append(candidates, s.variants(in)...)
				}
			}
			i, err := s.try(candidates)
			if err != nil {
				return err
			}
			if i < 0 || s.best.Bounds[k] >= now {
				break
			}
		}
	}
	return nil
}

// steps returns values in [least, now): first large steps down, which often succeed, then small
// ones.
func steps(least, now int64) (list []int64) {
	span := now - least
	middle := least + span/2
	for _, v := range []int64{least + span/8, least + span/4, middle, least, now - span/8} {
		if span <= 8 && v > middle {
			v = now - 1 // only for narrow ranges; single steps would be too slow in wide ones
		}
		if v < now && v >= least && !slices.Contains(list, v) {
			list = append(list, v)
		}
	}
	return list
}

// simplifyPlan lowers the choices that determine the run's plan.
func (s *search) simplifyPlan() error {
	for i := 0; i < min(s.outcome.Plan, len(s.best.Choices)); i++ {
		v := s.best.Choices[i]
		var candidates []Input
		for _, lower := range steps(0, int64(v)) {
			c := slices.Clone(s.best.Choices)
			c[i] = uint32(lower)
			candidates = append(candidates, s.variants(s.with(c))...)
			if len(candidates) > 3*(tailsPerCandidate+1) {
				break
			}
		}
		if _, err := s.try(candidates); err != nil {
			return err
		}
	}
	return nil
}

// otherPlans raises the choices that determine the run's plan. A higher choice may mean a lower
// cap, for example, and a much shorter run.
func (s *search) otherPlans() error {
	for i := 0; i < min(s.outcome.Plan, len(s.best.Choices)); i++ {
		var candidates []Input
		for up := uint32(1); up <= 3; up++ {
			c := slices.Clone(s.best.Choices)
			c[i] += up
			candidates = append(candidates, s.variants(s.with(c))[:fewVariants]...)
		}
		found, err := s.tryBest(candidates)
		if err != nil {
			return err
		}
		if found {
			i-- // raise the same choice again
		}
	}
	return nil
}

// otherTails looks for a run with the same plan that happens to be smaller.
func (s *search) otherTails() error {
	for {
		var candidates []Input
		for i := range tailsPerRound {
			from := min(s.outcome.Plan, len(s.best.Choices))
			from += (len(s.best.Choices) - from) * (i % 4) / 4 // keep 0 to 3 quarters of the rest
			in := s.with(s.best.Choices[:from])
			in.Tail = s.tail()
			candidates = append(candidates, in)
		}
		if found, err := s.tryBest(candidates); err != nil || !found {
			return err
		}
	}
}

// zeroByKind zeroes all choices made by one function, such as all sync latencies or all scheduler
// picks.
func (s *search) zeroByKind() error {
	if s.Label == nil {
		return nil
	}
	tried := map[string]bool{}
	for {
		labels := s.Label(s.best)
		kind := ""
		for i, l := range labels {
			if i < len(s.best.Choices) && s.best.Choices[i] != 0 && !tried[l] {
				kind = l
				break
			}
		}
		if kind == "" {
			return nil
		}
		tried[kind] = true
		c := slices.Clone(s.best.Choices)
		for i, l := range labels {
			if i < len(c) && l == kind {
				c[i] = 0
			}
		}
		if _, err := s.try([]Input{s.with(c)}); err != nil {
			return err
		}
	}
}

// zero sets blocks of choices to 0, the largest blocks first.
func (s *search) zero() error {
	return s.blocks(func(c []uint32, from, to int) []uint32 {
		if !slices.ContainsFunc(c[from:to], func(v uint32) bool { return v != 0 }) {
			return nil
		}
		c = slices.Clone(c)
		clear(c[from:to])
		return c
	})
}

// remove deletes blocks of choices, the largest first.
func (s *search) remove() error {
	return s.blocks(func(c []uint32, from, to int) []uint32 { return slices.Delete(slices.Clone(c), from, to) })
}

// blocks applies a change to blocks of every power-of-two length, working backwards because a late
// change shifts the fewest other choices. change returns nil if it would change nothing.
func (s *search) blocks(change func(c []uint32, from, to int) []uint32) error {
	length := 1
	for length < len(s.best.Choices)/2 {
		length *= 2
	}
	for ; length > 0; length /= 2 {
		for end := len(s.best.Choices); end > 0; {
			var candidates []Input
			var ends []int
			for at := end; at > 0 && len(candidates) < 4*s.Workers; at -= length {
				if c := change(s.best.Choices, max(0, at-length), at); c != nil {
					candidates = append(candidates, s.with(c))
					ends = append(ends, at)
				}
				end = at - length
			}
			i, err := s.try(candidates)
			if err != nil {
				return err
			}
			if i >= 0 {
				// The later candidates were made from the old input, so make them again.
				end = min(ends[i]-length, len(s.best.Choices))
			}
		}
	}
	return nil
}

// lower reduces single choices, but not to 0, which the zero pass has tried.
func (s *search) lower() error {
	for i := len(s.best.Choices) - 1; i >= 0; i-- {
		for i < len(s.best.Choices) && s.best.Choices[i] > 1 {
			v := s.best.Choices[i]
			var candidates []Input
			for _, lower := range []uint32{1, v >> 16, v >> 4, v / 2, v - 1} {
				tinyStep := lower == v-1 && v > 8 // counting down would take too many runs
				if lower == 0 || lower >= v || tinyStep {
					continue
				}
				c := slices.Clone(s.best.Choices)
				c[i] = lower
				candidates = append(candidates, s.with(c))
			}
			found, err := s.try(candidates)
			if err != nil {
				return err
			}
			if found < 0 {
				break
			}
		}
	}
	return nil
}
