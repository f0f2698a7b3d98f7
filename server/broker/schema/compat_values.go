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

// scalars is checked in order, so the first narrower keyword is the one that an error names.
var scalars = []scalar{
	{
		keyword:  "type",
		asserted: hasTypes,
		follows: func(o, n *jsonschema.Schema) bool {
			return hasTypes(o) && typesWithin(o.Types.ToStrings(), n.Types.ToStrings())
		},
	},
	{
		keyword:  "enum",
		asserted: func(n *jsonschema.Schema) bool { return n.Enum != nil },
		follows: func(o, n *jsonschema.Schema) bool {
			return valuesWithin(valuesOf(o), n.Enum.Values)
		},
	},
	{
		keyword:  "const",
		asserted: func(n *jsonschema.Schema) bool { return n.Const != nil },
		follows: func(o, n *jsonschema.Schema) bool {
			return valuesWithin(valuesOf(o), []any{*n.Const})
		},
	},
	{
		keyword:  "multipleOf",
		asserted: func(n *jsonschema.Schema) bool { return n.MultipleOf != nil },
		follows: func(o, n *jsonschema.Schema) bool {
			return o.MultipleOf != nil && n.MultipleOf.Sign() != 0 &&
				new(big.Rat).Quo(o.MultipleOf, n.MultipleOf).IsInt()
		},
	},
	{
		keyword:  "minimum",
		asserted: func(n *jsonschema.Schema) bool { return n.Minimum != nil },
		follows: func(o, n *jsonschema.Schema) bool {
			return atLeast(o.Minimum, n.Minimum) || atLeast(o.ExclusiveMinimum, n.Minimum)
		},
	},
	{
		keyword:  "exclusiveMinimum",
		asserted: func(n *jsonschema.Schema) bool { return n.ExclusiveMinimum != nil },
		follows: func(o, n *jsonschema.Schema) bool {
			return atLeast(o.ExclusiveMinimum, n.ExclusiveMinimum) ||
				above(o.Minimum, n.ExclusiveMinimum)
		},
	},
	{
		keyword:  "maximum",
		asserted: func(n *jsonschema.Schema) bool { return n.Maximum != nil },
		follows: func(o, n *jsonschema.Schema) bool {
			return atLeast(n.Maximum, o.Maximum) || atLeast(n.Maximum, o.ExclusiveMaximum)
		},
	},
	{
		keyword:  "exclusiveMaximum",
		asserted: func(n *jsonschema.Schema) bool { return n.ExclusiveMaximum != nil },
		follows: func(o, n *jsonschema.Schema) bool {
			return atLeast(n.ExclusiveMaximum, o.ExclusiveMaximum) ||
				above(n.ExclusiveMaximum, o.Maximum)
		},
	},
	minCount("minLength", func(s *jsonschema.Schema) *int { return s.MinLength }),
	minCount("minItems", func(s *jsonschema.Schema) *int { return s.MinItems }),
	minCount("minProperties", func(s *jsonschema.Schema) *int { return s.MinProperties }),
	maxCount("maxLength", func(s *jsonschema.Schema) *int { return s.MaxLength }),
	maxCount("maxItems", func(s *jsonschema.Schema) *int { return s.MaxItems }),
	maxCount("maxProperties", func(s *jsonschema.Schema) *int { return s.MaxProperties }),
	{
		keyword:  "pattern",
		asserted: func(n *jsonschema.Schema) bool { return n.Pattern != nil },
		follows: func(o, n *jsonschema.Schema) bool {
			return o.Pattern != nil && o.Pattern.String() == n.Pattern.String()
		},
	},
	{
		keyword:  "uniqueItems",
		asserted: func(n *jsonschema.Schema) bool { return n.UniqueItems },
		follows:  func(o, n *jsonschema.Schema) bool { return o.UniqueItems },
	},
}

func hasTypes(s *jsonschema.Schema) bool { return s.Types != nil && !s.Types.IsEmpty() }

// atLeast reports whether both bounds exist and a ≥ b.
func atLeast(a, b *big.Rat) bool { return a != nil && b != nil && a.Cmp(b) >= 0 }

// above reports whether both bounds exist and a > b.
func above(a, b *big.Rat) bool { return a != nil && b != nil && a.Cmp(b) > 0 }

// minCount describes a lower bound on a count. A bound of 0 asserts nothing.
func minCount(keyword string, of func(*jsonschema.Schema) *int) scalar {
	return scalar{
		keyword:  keyword,
		asserted: func(n *jsonschema.Schema) bool { return of(n) != nil && *of(n) > 0 },
		follows:  func(o, n *jsonschema.Schema) bool { return of(o) != nil && *of(o) >= *of(n) },
	}
}

// maxCount describes an upper bound on a count.
func maxCount(keyword string, of func(*jsonschema.Schema) *int) scalar {
	return scalar{
		keyword:  keyword,
		asserted: func(n *jsonschema.Schema) bool { return of(n) != nil },
		follows:  func(o, n *jsonschema.Schema) bool { return of(o) != nil && *of(o) <= *of(n) },
	}
}

// typesWithin reports whether every value of the old types has one of the allowed types.
func typesWithin(old, allowed []string) bool {
	for _, t := range old {
		widened := t == "integer" && slices.Contains(allowed, "number")
		if !widened && !slices.Contains(allowed, t) {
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

// valuesWithin reports whether all old values are allowed. It is false if old is empty, which
// stands for a subschema that does not list its values.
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
func (c *comparison) impliedFormat(by byOld, n *jsonschema.Schema) bool {
	format, ok := c.text(c.newer, n, "format")
	if !ok {
		return true
	}
	hasFormat := func(o *jsonschema.Schema) bool {
		old, ok := c.text(c.older, o, "format")
		return ok && old == format
	}
	if by(hasFormat) {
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
	ignored := s.DraftVersion < 2019 && s.Ref != nil
	if !ok || ignored {
		return "", false
	}
	text, ok := raw[keyword].(string)
	return text, ok
}

// fixedKeywords may be dropped but not changed. In each group, the first keyword makes the
// assertion and the others modify it.
var fixedKeywords = [][]string{
	{"not"}, {"if", "then", "else"}, {"contains", "minContains", "maxContains"},
	{"propertyNames"}, {"dependencies"}, {"dependentSchemas"}, {"dependentRequired"},
}

// impliedSame compares the fixedKeywords.
func (c *comparison) impliedSame(by byOld, n *jsonschema.Schema) bool {
	for _, keywords := range fixedKeywords {
		if !asserts(n, keywords[0]) {
			continue
		}
		if !by(func(o *jsonschema.Schema) bool { return c.sameKeywords(o, n, keywords) }) {
			return c.reject(n, "%s is new or different", keywords[0])
		}
	}
	return true
}

// asserts reports whether oneOf, or the first of a group in fixedKeywords, has an effect in s.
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
	selected := func(all []edge) []edge {
		return slices.DeleteFunc(all, func(e edge) bool { return !slices.Contains(keywords, e.keyword) })
	}
	olds, news := selected(edges(o)), selected(edges(n))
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
		if !olds[i].sameLabel(news[i]) || !c.same.same(olds[i].to, news[i].to) {
			return false
		}
	}
	return true
}
