package schema

import (
	"math/big"
	"slices"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// scalar describes a keyword that can be compared by its value alone.
type scalar struct {
	keyword  string
	asserted func(n *jsonschema.Schema) bool    // n has the keyword
	follows  func(o, n *jsonschema.Schema) bool // n's keyword follows from o
}

var scalars = []scalar{
	{"type",
		func(n *jsonschema.Schema) bool { return n.Types != nil && !n.Types.IsEmpty() },
		func(o, n *jsonschema.Schema) bool {
			return o.Types != nil && !o.Types.IsEmpty() && typesWithin(o.Types.ToStrings(), n.Types.ToStrings())
		}},
	{"enum", func(n *jsonschema.Schema) bool { return n.Enum != nil },
		func(o, n *jsonschema.Schema) bool { return valuesWithin(valuesOf(o), n.Enum.Values) }},
	{"const", func(n *jsonschema.Schema) bool { return n.Const != nil },
		func(o, n *jsonschema.Schema) bool { return valuesWithin(valuesOf(o), []any{*n.Const}) }},
	{"multipleOf", func(n *jsonschema.Schema) bool { return n.MultipleOf != nil },
		func(o, n *jsonschema.Schema) bool {
			return o.MultipleOf != nil && n.MultipleOf.Sign() != 0 &&
				new(big.Rat).Quo(o.MultipleOf, n.MultipleOf).IsInt()
		}},
	{"minimum", func(n *jsonschema.Schema) bool { return n.Minimum != nil },
		func(o, n *jsonschema.Schema) bool {
			return atLeast(o.Minimum, n.Minimum, 0) || atLeast(o.ExclusiveMinimum, n.Minimum, 0)
		}},
	{"exclusiveMinimum", func(n *jsonschema.Schema) bool { return n.ExclusiveMinimum != nil },
		func(o, n *jsonschema.Schema) bool {
			return atLeast(o.ExclusiveMinimum, n.ExclusiveMinimum, 0) || atLeast(o.Minimum, n.ExclusiveMinimum, 1)
		}},
	{"maximum", func(n *jsonschema.Schema) bool { return n.Maximum != nil },
		func(o, n *jsonschema.Schema) bool {
			return atLeast(n.Maximum, o.Maximum, 0) || atLeast(n.Maximum, o.ExclusiveMaximum, 0)
		}},
	{"exclusiveMaximum", func(n *jsonschema.Schema) bool { return n.ExclusiveMaximum != nil },
		func(o, n *jsonschema.Schema) bool {
			return atLeast(n.ExclusiveMaximum, o.ExclusiveMaximum, 0) || atLeast(n.ExclusiveMaximum, o.Maximum, 1)
		}},
	least("minLength", func(s *jsonschema.Schema) *int { return s.MinLength }),
	least("minItems", func(s *jsonschema.Schema) *int { return s.MinItems }),
	least("minProperties", func(s *jsonschema.Schema) *int { return s.MinProperties }),
	atMost("maxLength", func(s *jsonschema.Schema) *int { return s.MaxLength }),
	atMost("maxItems", func(s *jsonschema.Schema) *int { return s.MaxItems }),
	atMost("maxProperties", func(s *jsonschema.Schema) *int { return s.MaxProperties }),
	{"pattern", func(n *jsonschema.Schema) bool { return n.Pattern != nil },
		func(o, n *jsonschema.Schema) bool {
			return o.Pattern != nil && o.Pattern.String() == n.Pattern.String()
		}},
	{"uniqueItems", func(n *jsonschema.Schema) bool { return n.UniqueItems },
		func(o, n *jsonschema.Schema) bool { return o.UniqueItems }},
}

// atLeast reports whether both bounds exist and a ≥ b, or a > b if by is 1.
func atLeast(a, b *big.Rat, by int) bool { return a != nil && b != nil && a.Cmp(b) >= by }

func least(keyword string, of func(*jsonschema.Schema) *int) scalar {
	return scalar{keyword, func(n *jsonschema.Schema) bool { return of(n) != nil && *of(n) > 0 },
		func(o, n *jsonschema.Schema) bool { return of(o) != nil && *of(o) >= *of(n) }}
}

func atMost(keyword string, of func(*jsonschema.Schema) *int) scalar {
	return scalar{keyword, func(n *jsonschema.Schema) bool { return of(n) != nil },
		func(o, n *jsonschema.Schema) bool { return of(o) != nil && *of(o) <= *of(n) }}
}

func typesWithin(old, allowed []string) bool {
	for _, t := range old {
		if !slices.Contains(allowed, t) && !(t == "integer" && slices.Contains(allowed, "number")) {
			return false
		}
	}
	return true
}

// valuesOf returns the values that enum or const allow, or nil without these keywords.
func valuesOf(s *jsonschema.Schema) []any {
	switch {
	case s.Const != nil:
		return []any{*s.Const}
	case s.Enum != nil:
		return s.Enum.Values
	default:
		return nil
	}
}

func valuesWithin(old, allowed []any) bool {
	if len(old) == 0 {
		return false
	}
	known := make(map[string]bool, len(allowed))
	for _, v := range allowed {
		known[canonical(v)] = true
	}
	return !slices.ContainsFunc(old, func(v any) bool { return !known[canonical(v)] })
}

// impliedFormat compares "format" keywords textually. It rejects even a new format that the
// validator does not know, because a later release may enforce it.
func (c *comparison) impliedFormat(
	by func(func(*jsonschema.Schema) bool) bool, n *jsonschema.Schema,
) bool {
	format, ok := c.text(c.newer, n, "format")
	if !ok || by(func(o *jsonschema.Schema) bool {
		old, ok := c.text(c.older, o, "format")
		return ok && old == format
	}) {
		return true
	}
	return c.reject(n, "format is new or different")
}

// text returns a keyword's string value from a subschema's source.
func (c *comparison) text(of *compiled, s *jsonschema.Schema, keyword string) (string, bool) {
	if s.Bool != nil {
		return "", false
	}
	raw, ok := rawOf(of.document, s).(map[string]any)
	// Before draft 2019-09, keywords beside $ref have no effect.
	if !ok || s.DraftVersion < 2019 && s.Ref != nil {
		return "", false
	}
	text, ok := raw[keyword].(string)
	return text, ok
}

// impliedSame compares the keywords that may be dropped but not changed.
func (c *comparison) impliedSame(
	by func(func(*jsonschema.Schema) bool) bool, n *jsonschema.Schema,
) bool {
	for _, keywords := range [][]string{
		{"oneOf"}, {"not"}, {"if", "then", "else"}, {"contains", "minContains", "maxContains"},
		{"propertyNames"}, {"dependencies"}, {"dependentSchemas"}, {"dependentRequired"},
	} {
		if !asserts(n, keywords[0]) {
			continue
		}
		if !by(func(o *jsonschema.Schema) bool { return c.sameKeywords(o, n, keywords) }) {
			return c.reject(n, "%s is new or different", keywords[0])
		}
	}
	return true
}

// asserts reports whether a keyword has an effect in a compiled subschema.
func asserts(s *jsonschema.Schema, keyword string) bool {
	switch keyword {
	case "oneOf":
		return len(s.OneOf) > 0
	case "not":
		return s.Not != nil
	case "if":
		return s.If != nil
	case "contains":
		return s.Contains != nil
	case "propertyNames":
		return s.PropertyNames != nil
	case "dependencies":
		return len(s.Dependencies) > 0
	case "dependentSchemas":
		return len(s.DependentSchemas) > 0
	default:
		return len(s.DependentRequired) > 0
	}
}

// sameKeywords reports whether two subschemas have the same values for some keywords, including the
// subschemas in them.
func (c *comparison) sameKeywords(o, n *jsonschema.Schema, keywords []string) bool {
	if !asserts(o, keywords[0]) {
		return false
	}
	mine := func(all []edge) []edge {
		return slices.DeleteFunc(all, func(e edge) bool { return !slices.Contains(keywords, e.keyword) })
	}
	olds, news := mine(edges(o)), mine(edges(n))
	if len(olds) != len(news) {
		return false
	}
	oldText, newText := ownKeywords(c.meter, c.older, o), ownKeywords(c.meter, c.newer, n)
	for _, k := range keywords {
		if oldText[k] != newText[k] {
			return false
		}
	}
	for i := range olds {
		if olds[i].keyword != news[i].keyword || olds[i].name != news[i].name ||
			!c.same.same(olds[i].to, news[i].to) {
			return false
		}
	}
	return true
}
