package schema

import (
	"fmt"
	"slices"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// compareMax limits the comparison of two documents, in pairs of subschemas. If the comparison
// needs more, the change is refused.
const compareMax = 100_000

// Compatible returns nil if the newer document is known to accept every message that the older one
// accepts. Otherwise the error wraps [ErrIncompatible] and names the place and the reason.
//
// Compatible knows these safe changes of a subschema:
//
//   - type, enum, const and numeric bounds: allow more, or drop the keyword. The type integer may
//     become number.
//   - minLength, minItems, minProperties: may appear with the value 0.
//   - multipleOf: may become a divisor of the old value, or be dropped.
//   - pattern, format, uniqueItems: may be dropped.
//   - required: may list fewer names.
//   - properties: may get new optional properties and wider subschemas, but must keep all old
//     properties.
//   - additionalProperties, items, prefixItems: may become wider.
//   - anyOf: every old branch must be covered by a new one.
//   - allOf, $ref: every part must follow from the old subschema.
//   - oneOf, not, if, contains, propertyNames, dependencies, patternProperties: may be dropped, but
//     not changed.
//   - unevaluated… and $dynamicRef: the subschema and everything that it applies must stay the
//     same.
//
// There is one deliberate exception: a new optional property is accepted where unknown properties
// were allowed, although old messages may have used its name for another purpose.
func Compatible(older, newer []byte) error {
	a, err := compile("older", 1, older, false)
	if err != nil {
		return err
	}
	b, err := compile("newer", 1, newer, false)
	if err != nil {
		return err
	}
	return compatible(a, b)
}

func compatible(older, newer *compiled) error {
	if older.root().DraftVersion != newer.root().DraftVersion {
		return fmt.Errorf("%w: $schema names another draft", ErrIncompatible)
	}
	c := newComparison(older, newer)
	if c.covers(older.root(), newer.root()) {
		return nil
	}
	if c.left <= 0 {
		return fmt.Errorf("%w: the two versions are too large to be compared", ErrIncompatible)
	}
	return fmt.Errorf("%w: %s", ErrIncompatible, truncate(c.why, 512))
}

// comparison tries to prove that newer subschemas cover older ones: they must accept every value
// that the older ones accept.
//
// Schemas can be recursive. While a pair of subschemas is being compared, the comparison assumes
// that the pair is covered. This is a proof by induction on the message: a message is finite, and
// no subschema leads back to itself for the same value. If the assumption turns out to be wrong,
// all positive verdicts since then are forgotten, because they may depend on it. Negative verdicts
// never depend on an assumption.
type comparison struct {
	older, newer *compiled
	same         *sameness
	verdicts     map[pair]bool // whether newer covers older
	trail        []pair        // positive verdicts in the order in which they were reached
	left         int           // work that the comparison may still do
	// required caches the names in the keyword required of each subschema.
	required map[*jsonschema.Schema]map[string]bool
	strict   bool   // turns off the deliberate exception, for tests
	why      string // first reason for a refusal
}

func newComparison(older, newer *compiled) *comparison {
	c := &comparison{
		older: older, newer: newer, verdicts: map[pair]bool{}, left: compareMax,
		required: map[*jsonschema.Schema]map[string]bool{},
	}
	c.same = &sameness{older: older, newer: newer, assumed: map[pair]bool{}, left: &c.left}
	return c
}

// refuse records the reason for a refusal, if it is the first one, and returns false.
func (c *comparison) refuse(at *jsonschema.Schema, format string, args ...any) bool {
	if c.why == "" {
		c.why = placeOf(at) + ": " + fmt.Sprintf(format, args...)
	}
	return false
}

// covers reports whether newer is known to accept every value that older accepts.
func (c *comparison) covers(older, newer *jsonschema.Schema) bool {
	p := pair{older, newer}
	if verdict, known := c.verdicts[p]; known {
		return verdict
	}
	if c.left -= 1 + len(valuesOf(older)) + len(valuesOf(newer)); c.left <= 0 {
		return false
	}
	c.verdicts[p] = true
	mark := len(c.trail)
	c.trail = append(c.trail, p)
	if c.compare(older, newer) {
		return true
	}
	for _, dependent := range c.trail[mark:] {
		delete(c.verdicts, dependent)
	}
	c.trail = c.trail[:mark]
	c.verdicts[p] = false
	return false
}

// compare does the work of covers for a pair without a verdict.
func (c *comparison) compare(older, newer *jsonschema.Schema) bool {
	switch {
	case acceptsNone(older):
		return true
	case acceptsAll(newer):
		// The compiler turns {} into true, but only an explicit true may drop properties.
		return rawOf(c.newer.document, newer) == true || c.keepsProperties(newer, conjuncts(older), nil)
	case acceptsNone(newer):
		return c.refuse(newer, "it accepts nothing any more")
	case older.Bool == nil && older.DraftVersion != newer.DraftVersion:
		return c.refuse(newer, "it uses another draft")
	}
	olds, news := conjuncts(older), conjuncts(newer)
	for _, s := range slices.Concat(olds, news) {
		// Large subschemas take longer to compare.
		c.left -= (len(s.Properties) + len(s.PatternProperties) + len(s.Required)) / 16
	}
	if slices.ContainsFunc(olds, isFragile) || slices.ContainsFunc(news, isFragile) {
		if !c.same.same(older, newer) {
			return c.refuse(newer,
				"a subschema with unevaluated… or a dynamic reference must stay as it is")
		}
		return true
	}
	for _, n := range news {
		if !c.implied(older, olds, n) {
			return false
		}
	}
	return c.keepsProperties(newer, olds, news)
}

func acceptsAll(s *jsonschema.Schema) bool  { return s.Bool != nil && *s.Bool }
func acceptsNone(s *jsonschema.Schema) bool { return s.Bool != nil && !*s.Bool }

// isFragile reports whether s has a keyword whose meaning depends on other subschemas. Such a
// subschema cannot be compared keyword by keyword.
func isFragile(s *jsonschema.Schema) bool {
	return s.UnevaluatedItems != nil || s.UnevaluatedProperties != nil ||
		s.DynamicRef != nil || s.RecursiveRef != nil
}

// conjuncts returns the subschemas that a value must match in order to match s: s itself, and all
// subschemas that it reaches through $ref and allOf.
func conjuncts(s *jsonschema.Schema) []*jsonschema.Schema {
	seen := map[*jsonschema.Schema]bool{s: true}
	all := []*jsonschema.Schema{s}
	for i := 0; i < len(all); i++ {
		for _, part := range append(slices.Clone(all[i].AllOf), all[i].Ref) {
			if part != nil && !seen[part] {
				seen[part] = true
				all = append(all, part)
			}
		}
	}
	return all
}

// implied reports whether every assertion of n follows from one of the old conjuncts.
func (c *comparison) implied(
	older *jsonschema.Schema, olds []*jsonschema.Schema, n *jsonschema.Schema,
) bool {
	by := func(follows func(o *jsonschema.Schema) bool) bool {
		return slices.ContainsFunc(olds, follows)
	}
	if n.Bool != nil {
		return *n.Bool || by(acceptsNone) || c.refuse(n, "it accepts nothing any more")
	}
	for _, a := range scalars {
		if a.asserted(n) && !by(func(o *jsonschema.Schema) bool { return a.follows(o, n) }) {
			return c.refuse(n, "%s is new or narrower", a.keyword)
		}
	}
	return c.impliedFormat(by, n) && c.impliedSame(by, n) && c.impliedRequired(olds, n) &&
		c.impliedAnyOf(older, olds, n) && c.impliedItems(by, n) && c.impliedProperties(olds, n)
}

// impliedAnyOf reports whether the new anyOf covers the old subschema. The answer is known in two
// cases: each branch of an old anyOf is covered by a new branch, or one new branch covers the whole
// old subschema.
func (c *comparison) impliedAnyOf(
	older *jsonschema.Schema, olds []*jsonschema.Schema, n *jsonschema.Schema,
) bool {
	if len(n.AnyOf) == 0 {
		return true
	}
	within := func(i int, old *jsonschema.Schema) bool {
		// Usually the branches keep their order, so try the one at the same position first.
		if i < len(n.AnyOf) && c.covers(old, n.AnyOf[i]) {
			return true
		}
		return slices.ContainsFunc(n.AnyOf, func(branch *jsonschema.Schema) bool {
			return c.covers(old, branch)
		})
	}
	why := c.why // a branch that does not cover is no reason for a refusal if another one does
	for _, o := range olds {
		covered := len(o.AnyOf) > 0
		for i := 0; i < len(o.AnyOf) && covered; i++ {
			covered = within(i, o.AnyOf[i])
		}
		if covered {
			c.why = why
			return true
		}
	}
	if within(0, older) {
		c.why = why
		return true
	}
	if why == "" {
		c.why = ""
	}
	return c.refuse(n, "anyOf does not cover everything that was accepted before")
}
