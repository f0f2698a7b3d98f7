package schema

import (
	"fmt"
	"slices"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// maxComparisons limits a comparison of two documents, in pairs of subschemas. A change that needs
// more is rejected.
const maxComparisons = 100_000

// Compatible returns nil if newer provably accepts every message that older accepts. Otherwise the
// error wraps [ErrIncompatible] and gives the location and the reason.
//
// Compatible recognizes these safe changes to a subschema:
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
		return fmt.Errorf("%w: $schema names a different draft", ErrIncompatible)
	}
	c := newComparison(older, newer)
	if c.covers(older.root(), newer.root()) {
		return nil
	}
	if c.left <= 0 {
		return fmt.Errorf("%w: the two versions are too large to compare", ErrIncompatible)
	}
	return fmt.Errorf("%w: %s", ErrIncompatible, truncate(c.why, 512))
}

// comparison tries to prove that newer subschemas cover older ones, that is, accept every value
// they accept.
//
// Schemas can be recursive, so a pair is assumed to be covered while it is being compared. This is
// induction on the message: messages are finite, and no subschema leads back to itself for the same
// value. If the assumption proves false, every positive verdict since then is discarded because it
// may depend on it. Negative verdicts never depend on an assumption.
type comparison struct {
	older, newer *compiled
	same         *equivalence
	verdicts     map[pair]bool // whether newer covers older
	trail        []pair        // positive verdicts, oldest first
	left         int           // remaining work budget
	// required caches each subschema's "required" names.
	required map[*jsonschema.Schema]map[string]bool
	strict   bool   // disables the deliberate exception, for tests
	why      string // first reason for rejection
}

func newComparison(older, newer *compiled) *comparison {
	c := &comparison{
		older: older, newer: newer, verdicts: map[pair]bool{}, left: maxComparisons,
		required: map[*jsonschema.Schema]map[string]bool{},
	}
	c.same = &equivalence{older: older, newer: newer, assumed: map[pair]bool{}, left: &c.left}
	return c
}

// reject records the first reason for rejection and returns false.
func (c *comparison) reject(at *jsonschema.Schema, format string, args ...any) bool {
	if c.why == "" {
		c.why = locationOf(at) + ": " + fmt.Sprintf(format, args...)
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
		return c.reject(newer, "it no longer accepts any value")
	case older.Bool == nil && older.DraftVersion != newer.DraftVersion:
		return c.reject(newer, "it uses a different draft")
	}
	olds, news := conjuncts(older), conjuncts(newer)
	for _, s := range slices.Concat(olds, news) {
		// Large subschemas take longer to compare.
		c.left -= (len(s.Properties) + len(s.PatternProperties) + len(s.Required)) / 16
	}
	if slices.ContainsFunc(olds, isFragile) || slices.ContainsFunc(news, isFragile) {
		if !c.same.same(older, newer) {
			return c.reject(newer,
				"a subschema with unevaluated… or a dynamic reference must not change")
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
		return *n.Bool || by(acceptsNone) || c.reject(n, "it no longer accepts any value")
	}
	for _, a := range scalars {
		if a.asserted(n) && !by(func(o *jsonschema.Schema) bool { return a.follows(o, n) }) {
			return c.reject(n, "%s is new or narrower", a.keyword)
		}
	}
	return c.impliedFormat(by, n) && c.impliedSame(by, n) && c.impliedRequired(olds, n) &&
		c.impliedAnyOf(older, olds, n) && c.impliedItems(by, n) && c.impliedProperties(olds, n)
}

// impliedAnyOf reports whether the new anyOf covers the old subschema. It can prove this in two
// cases: every branch of an old anyOf is covered by a new branch, or one new branch covers the
// whole old subschema.
func (c *comparison) impliedAnyOf(
	older *jsonschema.Schema, olds []*jsonschema.Schema, n *jsonschema.Schema,
) bool {
	if len(n.AnyOf) == 0 {
		return true
	}
	within := func(i int, old *jsonschema.Schema) bool {
		// Branches usually keep their order, so try the same position first.
		if i < len(n.AnyOf) && c.covers(old, n.AnyOf[i]) {
			return true
		}
		return slices.ContainsFunc(n.AnyOf, func(branch *jsonschema.Schema) bool {
			return c.covers(old, branch)
		})
	}
	why := c.why // one branch failing is no reason to reject if another succeeds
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
	return c.reject(n, "anyOf does not cover everything that was accepted before")
}
