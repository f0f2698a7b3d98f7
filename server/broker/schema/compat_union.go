package schema

import (
	"slices"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// impliedOneOf reports whether every old value matches exactly one branch of the new oneOf. Unlike
// with anyOf, a new or wider branch can make a value invalid, by matching it too.
func (c *comparison) impliedOneOf(olds []*jsonschema.Schema, n *jsonschema.Schema) bool {
	same := func(o *jsonschema.Schema) bool { return c.sameKeywords(o, n, []string{"oneOf"}) }
	if len(n.OneOf) == 0 || slices.ContainsFunc(olds, same) {
		return true
	}
	why, objects := c.why, slices.ContainsFunc(olds, isObject)
	for _, o := range olds {
		if c.keepsBranches(o.OneOf, n, true, objects) || c.keepsBranches(o.AnyOf, n, false, objects) {
			c.why = why
			return true
		}
	}
	return c.reject(n, "oneOf is new or different")
}

// keepsBranches reports whether each old branch is covered by one branch of n's oneOf, and shares
// no value with the others. exclusive says that the old branches are a oneOf too, and objects that
// all values are objects.
func (c *comparison) keepsBranches(
	olds []*jsonschema.Schema, n *jsonschema.Schema, exclusive, objects bool,
) bool {
	for i, old := range olds {
		var matches []*jsonschema.Schema
		for j, branch := range n.OneOf {
			if c.disjoint(old, branch, objects) {
				continue
			}
			// A value of this branch matched no other, and still does not unless that has grown.
			// That is the only proof if the discriminator has a default, and so is not required.
			hasNotGrown := func(other *jsonschema.Schema) bool {
				return other != old && c.isNoWider(other, branch)
			}
			from := min(j, len(olds)) // branches usually keep their order
			if exclusive && (slices.ContainsFunc(olds[from:], hasNotGrown) ||
				slices.ContainsFunc(olds[:from], hasNotGrown)) {
				continue
			}
			matches = append(matches, branch)
		}
		switch {
		case len(matches) == 0:
			return c.reject(n, "oneOf no longer accepts its branch %d", i)
		case len(matches) > 1:
			return c.reject(n, "oneOf may now match a value twice; "+
				"each new or wider branch must require a property with a constant of its own")
		case !c.covers(old, matches[0]):
			return false
		}
	}
	return len(olds) > 0
}

// isNoWider reports whether older is known to accept every value that newer accepts.
func (c *comparison) isNoWider(older, newer *jsonschema.Schema) bool {
	if c.reversed {
		return false
	}
	if c.reverse == nil {
		c.reverse = newComparison(c.meter, c.newer, c.older)
		c.reverse.strict, c.reverse.reversed = true, true
	}
	return c.reverse.covers(newer, older)
}

// disjoint reports whether it is certain that no value matches both subschemas, because one
// requires a property for which they allow no common value. objects is as for keepsBranches.
func (c *comparison) disjoint(a, b *jsonschema.Schema, objects bool) bool {
	c.meter.spend(100)
	c.meter.chargeMemory(frameBytes)
	defer func() { c.meter.held -= frameBytes }()

	as, bs := c.conjuncts(a), c.conjuncts(b)
	both := slices.Concat(as, bs)
	objects = objects || slices.ContainsFunc(both, isObject) // other values ignore "required"
	impossible := func(name string) bool { return c.allowsNoValue(both, name) }
	for _, s := range both {
		if objects && slices.ContainsFunc(s.Required, impossible) {
			return true
		}
	}
	return c.branchesDisjoint(as, b, objects) || c.branchesDisjoint(bs, a, objects)
}

// branchesDisjoint reports whether one of all has a union whose branches are disjoint from other.
func (c *comparison) branchesDisjoint(
	all []*jsonschema.Schema, other *jsonschema.Schema, objects bool,
) bool {
	overlaps := func(branch *jsonschema.Schema) bool { return !c.disjoint(branch, other, objects) }
	for _, s := range all {
		for _, union := range [][]*jsonschema.Schema{s.OneOf, s.AnyOf} {
			if len(union) > 0 && !slices.ContainsFunc(union, overlaps) {
				return true
			}
		}
	}
	return false
}

// allowsNoValue reports whether the subschemas together rule out every value of a property.
func (c *comparison) allowsNoValue(all []*jsonschema.Schema, name string) bool {
	var allowed map[string]bool // nil stands for any value
	for _, s := range all {
		c.meter.spend(50 + int64(len(name)))
		property := s.Properties[name]
		if property == nil {
			if acceptsNone(orBoolean(s.AdditionalProperties)) && !c.matches(s, name) {
				return true
			}
			continue
		}
		for _, part := range c.conjuncts(property) {
			if valuesOf(part) == nil {
				continue
			}
			common := map[string]bool{}
			for _, v := range valuesOf(part) {
				if text := c.meter.canonical(v); allowed == nil || allowed[text] {
					common[text] = true
				}
			}
			allowed = common
		}
	}
	return allowed != nil && len(allowed) == 0
}

// conjuncts is like the function of that name, and charges for the work.
func (c *comparison) conjuncts(s *jsonschema.Schema) []*jsonschema.Schema {
	all := conjuncts(s)
	c.meter.spend(200 * int64(len(all)))
	return all
}

// isObject reports whether s accepts only objects.
func isObject(s *jsonschema.Schema) bool {
	return hasTypes(s) && slices.Equal(s.Types.ToStrings(), []string{"object"})
}
