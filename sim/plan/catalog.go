package plan

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"strconv"

	"narad/sim"
)

// Catalog holds the features from which plans are drawn. The zero value is empty. Once all features
// are registered, it is safe for concurrent use. Its methods panic at a name that it lacks.
type Catalog struct {
	features []*Feature // by stage
	byName   map[Name]*Feature
}

// Register adds features. It panics if a name is taken, or if a feature lacks its stage or a
// reason.
func (c *Catalog) Register(features ...Feature) {
	if c.byName == nil {
		c.byName = map[Name]*Feature{}
	}
	for _, f := range features {
		lacksReason := slices.ContainsFunc(f.Needs, func(n Need) bool { return n.Reason == "" }) ||
			slices.ContainsFunc(f.Conflicts, func(c Conflict) bool { return c.Reason == "" })
		if c.byName[f.Name] != nil || f.Stage == 0 || lacksReason {
			panic(fmt.Sprintf("plan: feature %q needs its own name, a stage and its reasons", f.Name))
		}
		c.byName[f.Name], c.features = &f, append(c.features, &f)
	}
	slices.SortStableFunc(c.features, func(a, b *Feature) int {
		return cmp.Compare(a.Stage, b.Stage)
	})
}

// Features returns all features, in the order in which they are selected.
func (c *Catalog) Features() (all []Feature) {
	for _, f := range c.features {
		all = append(all, *f)
	}
	return all
}

func (c *Catalog) get(name Name) *Feature {
	f := c.byName[name]
	if f == nil {
		panic(fmt.Sprintf("plan: no feature is named %q", name))
	}
	return f
}

// Derive returns a number in [0, n) that depends only on the seed and on the name of a decision.
// Decisions with different names are independent. Unlike a choice of a [sim.World], such a decision
// can be made before the world exists, and does not change while a run is shrunk.
func Derive(seed uint64, name string, n int) int {
	sum := sha256.Sum256(append(binary.BigEndian.AppendUint64(make([]byte, 0, 64), seed), name...))
	return int(binary.BigEndian.Uint64(sum[:]) % uint64(n))
}

// maxAttempts is far more than a profile needs whose features can meet.
const maxAttempts = 10_000

// Select returns the features of a seed, in the catalog's order. Each is decided by the seed and
// its own name, so a new feature leaves most selections as they are. Select panics if no run can be
// as the profile demands.
func (c *Catalog) Select(seed uint64, p Profile) Set {
	// An early decision may rule out a feature that is forced or brought. Then start over.
	for attempt := range maxAttempts {
		s := c.try(p, func(name string, n int) int {
			return Derive(seed, name+strconv.Itoa(attempt), n)
		})
		if !s.Has(p.Without...) && !c.hasConflict(s) && c.unmetNeed(s) == nil {
			return c.ordered(s)
		}
	}
	panic(fmt.Sprintf("plan: no run can have %q without %q", p.With, p.Without))
}

// try makes one pass over the stages.
func (c *Catalog) try(p Profile, roll func(name string, n int) int) Set {
	s := c.with(nil, p.With...)
	for rest := c.features; len(rest) > 0; {
		rivals, stage, decision := rest[:1], rest[0].Stage, string(rest[0].Name)
		if stage.isExclusive() {
			rivals, decision = c.ofStage(stage), fmt.Sprint("stage ", stage)
		}
		rest = rest[len(rivals):]

		shares, total := make([]int, len(rivals)), 0
		for i, f := range rivals {
			if !s.Has(f.Name) && !slices.Contains(p.Without, f.Name) && c.admits(s, f) {
				shares[i] = f.shareIn(s)
			}
			total += shares[i]
		}
		if total == 0 {
			continue
		}
		if !stage.isRequired() {
			total = max(total, 100)
		}
		left := roll(decision, total)
		for i, f := range rivals {
			if left -= shares[i]; left < 0 {
				s = c.with(s, f.Name)
				break
			}
		}
	}
	return s
}

// admits reports whether f may be added to s.
func (c *Catalog) admits(s Set, f *Feature) bool {
	return f.unmetNeed(s) == nil && !slices.ContainsFunc(s, func(name Name) bool {
		other := c.get(name)
		return f.excludes(other, s) || other.excludes(f, s)
	})
}

// with returns s with some features, and with those that they bring. It does not change s.
func (c *Catalog) with(s Set, names ...Name) Set {
	for _, name := range names {
		if !s.Has(name) {
			s = c.with(append(slices.Clip(s), name), c.get(name).Brings...)
		}
	}
	return s
}

func (c *Catalog) ofStage(stage Stage) []*Feature {
	byStage := func(f *Feature, s Stage) int { return cmp.Compare(f.Stage, s) }
	from, _ := slices.BinarySearchFunc(c.features, stage, byStage)
	to, _ := slices.BinarySearchFunc(c.features, stage+1, byStage)
	return c.features[from:to]
}

func (c *Catalog) ordered(s Set) (sorted Set) {
	for _, f := range c.features {
		if s.Has(f.Name) {
			sorted = append(sorted, f.Name)
		}
	}
	return sorted
}

func (c *Catalog) hasConflict(s Set) bool {
	features := make([]*Feature, len(s))
	for i, name := range s {
		features[i] = c.get(name)
	}
	return slices.ContainsFunc(features, func(a *Feature) bool {
		return slices.ContainsFunc(features, func(b *Feature) bool { return a.excludes(b, s) })
	})
}

// unmetNeed returns the features of which s needs one more, or nil.
func (c *Catalog) unmetNeed(s Set) (anyOf []Name) {
	for _, stage := range []Stage{Topology, Workload} {
		var rivals []Name
		for _, f := range c.ofStage(stage) {
			rivals = append(rivals, f.Name)
		}
		if len(rivals) > 0 && !s.Has(rivals...) {
			return rivals
		}
	}
	for _, name := range s {
		if need := c.get(name).unmetNeed(s); need != nil {
			return need.AnyOf
		}
	}
	return nil
}

// CanMeet reports whether the declared needs and conflicts let one run have all of the features.
func (c *Catalog) CanMeet(features ...Name) bool { return c.canComplete(c.with(nil, features...)) }

func (c *Catalog) canComplete(s Set) bool {
	if c.hasConflict(s) {
		return false
	}
	anyOf := c.unmetNeed(s)
	return anyOf == nil || slices.ContainsFunc(anyOf, func(name Name) bool {
		return c.canComplete(c.with(s, name))
	})
}

// IsOptional reports whether a run that has s can do without one of its features, and without those
// that need it.
func (c *Catalog) IsOptional(s Set, name Name) bool {
	return c.unmetNeed(c.Without(s, name)) == nil
}

// Without returns s without some features, and without those that need or bring them. It does not
// change s.
func (c *Catalog) Without(s Set, names ...Name) Set {
	s = slices.Clone(s)
	for len(names) > 0 {
		s = slices.DeleteFunc(s, func(name Name) bool { return slices.Contains(names, name) })
		names = slices.DeleteFunc(slices.Clone(s), func(name Name) bool {
			f := c.get(name)
			return f.unmetNeed(s) == nil && len(c.with(s, f.Brings...)) == len(s)
		})
	}
	return s
}

// Draw returns the plan of a run with some features, which must come from [Catalog.Select]. The
// world must have been created with the policy.
func (c *Catalog) Draw(w *sim.World, features Set, policy sim.Policy) Plan {
	p := Default()
	p.Features, p.Policy = slices.Clone(features), policy
	for _, name := range features {
		if adjust := c.get(name).Adjust; adjust != nil {
			adjust(w, &p)
		}
	}
	return p
}
