package schema

import (
	"slices"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// impliedRequired reports whether every name that n requires was required before.
func (c *comparison) impliedRequired(olds []*jsonschema.Schema, n *jsonschema.Schema) bool {
	for _, name := range n.Required {
		if !c.requires(olds, name) {
			return c.reject(n, "%q is newly required", truncate(name, 64))
		}
	}
	return true
}

// requires reports whether any of the subschemas lists name under "required".
func (c *comparison) requires(all []*jsonschema.Schema, name string) bool {
	return slices.ContainsFunc(all, func(s *jsonschema.Schema) bool {
		names, known := c.required[s]
		if !known {
			names = make(map[string]bool, len(s.Required))
			for _, name := range s.Required {
				names[name] = true
			}
			c.required[s] = names
		}
		return names[name]
	})
}

// impliedItems compares the subschemas for array items.
func (c *comparison) impliedItems(by byOld, n *jsonschema.Schema) bool {
	prefix, rest := itemsOf(n)
	if len(prefix) == 0 && rest == nil {
		return true
	}
	why := c.why
	if by(func(o *jsonschema.Schema) bool { return c.itemsWithin(o, prefix, rest) }) {
		c.why = why
		return true
	}
	return c.reject(n, "items are narrower")
}

// itemsWithin reports whether the new prefix and rest, as returned by itemsOf, accept every item
// that o accepts at the same index.
func (c *comparison) itemsWithin(o *jsonschema.Schema, prefix []*jsonschema.Schema, rest any) bool {
	oldPrefix, oldRest := itemsOf(o)
	at := func(i int, prefix []*jsonschema.Schema, rest any) any {
		if i < len(prefix) {
			return prefix[i]
		}
		return rest
	}
	// After the longer prefix, all further items have the same subschemas.
	for i := 0; i <= max(len(prefix), len(oldPrefix)); i++ {
		if !c.within(at(i, oldPrefix, oldRest), at(i, prefix, rest)) {
			return false
		}
	}
	return true
}

// within is like covers, but its arguments may also be nil or a boolean. nil accepts everything.
func (c *comparison) within(older, newer any) bool {
	o, n := orBoolean(older), orBoolean(newer)
	switch {
	case acceptsAll(n) || acceptsNone(o):
		return true
	case acceptsNone(n):
		return false
	}
	return c.covers(o, n)
}

// anything and never stand in for keywords that are absent or boolean.
var (
	anything = &jsonschema.Schema{Bool: new(true)}
	never    = &jsonschema.Schema{Bool: new(false)}
)

// orBoolean returns the value of a keyword such as additionalProperties as a subschema.
func orBoolean(v any) *jsonschema.Schema {
	switch v := v.(type) {
	case *jsonschema.Schema:
		return v
	case bool:
		if !v {
			return never
		}
	}
	return anything
}

// impliedProperties compares the subschemas for object properties.
func (c *comparison) impliedProperties(olds []*jsonschema.Schema, n *jsonschema.Schema) bool {
	for _, e := range edges(n) {
		switch e.keyword {
		case "properties":
			if !c.impliedProperty(olds, n, e.name, e.to) {
				return false
			}
		case "patternProperties":
			if !c.hadPattern(olds, e.name, e.to) {
				return c.reject(n, "patternProperties has a pattern that is new or different")
			}
		}
	}

	if n.AdditionalProperties == nil || acceptsAll(orBoolean(n.AdditionalProperties)) {
		return true
	}
	why := c.why
	if slices.ContainsFunc(olds, func(o *jsonschema.Schema) bool { return c.additionalWithin(o, n) }) {
		c.why = why
		return true
	}
	return c.reject(n, "additionalProperties is narrower")
}

// hadPattern reports whether an old conjunct applies the same subschema to the same pattern.
func (c *comparison) hadPattern(
	olds []*jsonschema.Schema, pattern string, newer *jsonschema.Schema,
) bool {
	for _, o := range olds {
		for _, p := range c.patternsOf(o) {
			if p.pattern == pattern && c.same.same(p.schema, newer) {
				return true
			}
		}
	}
	return false
}

// impliedProperty reports whether the newer subschema accepts every value that the property could
// have before.
func (c *comparison) impliedProperty(
	olds []*jsonschema.Schema, n *jsonschema.Schema, name string, newer *jsonschema.Schema,
) bool {
	why := c.why
	restricted := false
	for _, o := range olds {
		within, restricts := c.propertyWithin(o, name, newer)
		if within {
			c.why = why
			return true
		}
		restricted = restricted || restricts
	}

	// The deliberate exception of S4: a new optional property of an open object.
	mayBeExempt := !restricted && !c.strict
	if mayBeExempt && !c.requires([]*jsonschema.Schema{n}, name) && !c.mentioned(olds, name) {
		c.why = why
		return true
	}
	return c.reject(n, "property %q is narrower", truncate(name, 64))
}

// mentioned reports whether the subschemas, or others that they apply to the same value, require a
// property or restrict its value. Such a property is not new.
func (c *comparison) mentioned(olds []*jsonschema.Schema, name string) bool {
	seen := map[*jsonschema.Schema]bool{}
	for pending := slices.Clone(olds); len(pending) > 0; {
		s := pending[len(pending)-1]
		pending = pending[:len(pending)-1]
		only := []*jsonschema.Schema{s}
		c.meter.spend(c.weight(only))
		if seen[s] {
			continue
		}
		seen[s] = true
		if s.Properties[name] != nil || c.matches(s, name) || c.requires(only, name) {
			return true
		}
		for _, e := range edges(s) {
			if inPlace[e.keyword] {
				pending = append(pending, e.to)
			}
		}
	}
	return false
}

// propertyWithin reports whether newer accepts every value that o accepts for a property, and
// whether o restricts this property at all.
func (c *comparison) propertyWithin(
	o *jsonschema.Schema, name string, newer *jsonschema.Schema,
) (within, restricts bool) {
	if old, ok := o.Properties[name]; ok {
		restricts = true
		if c.covers(old, newer) {
			return true, true
		}
	}
	for _, p := range c.patternsOf(o) {
		if p.regexp.MatchString(name) {
			restricts = true
			if c.covers(p.schema, newer) {
				return true, true
			}
		}
	}
	if restricts {
		return false, true
	}

	// Neither a name nor a pattern applies, so the property used to be an additional one.
	old := orBoolean(o.AdditionalProperties)
	return c.within(old, newer), !acceptsAll(old)
}

// additionalWithin reports whether, for the properties that n treats as additional, n accepts every
// value that o accepts.
func (c *comparison) additionalWithin(o, n *jsonschema.Schema) bool {
	for name, old := range o.Properties {
		_, named := n.Properties[name]
		if !named && !c.matches(n, name) && !c.within(old, n.AdditionalProperties) {
			return false
		}
	}
	for _, p := range c.patternsOf(o) {
		kept := slices.ContainsFunc(c.patternsOf(n), func(q patternMember) bool {
			return q.pattern == p.pattern
		})
		if !kept && !c.within(p.schema, n.AdditionalProperties) {
			return false
		}
	}
	return c.within(orBoolean(o.AdditionalProperties), n.AdditionalProperties)
}

// matches reports whether a pattern in patternProperties matches a name.
func (c *comparison) matches(s *jsonschema.Schema, name string) bool {
	return slices.ContainsFunc(c.patternsOf(s), func(p patternMember) bool {
		return p.regexp.MatchString(name)
	})
}

// keepsProperties rejects the removal of a property. Otherwise a later version could reuse the name
// with a different meaning.
func (c *comparison) keepsProperties(
	newer *jsonschema.Schema, olds, news []*jsonschema.Schema,
) bool {
	if c.reversed {
		return true
	}
	for _, o := range olds {
		for _, e := range edges(o) {
			kept := func(n *jsonschema.Schema) bool { return n.Properties[e.name] != nil }
			if e.keyword == "properties" && !slices.ContainsFunc(news, kept) {
				name := strings.ToValidUTF8(truncate(e.name, 64), "")
				return c.reject(newer, "property %q was removed", name)
			}
		}
	}
	return true
}
