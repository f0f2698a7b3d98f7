package schema

import (
	"context"
	"fmt"
	"slices"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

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
//   - oneOf: likewise, and no other branch may come to match its values.
//   - allOf, $ref: every part must follow from the old subschema.
//   - not, if, contains, propertyNames, dependencies, patternProperties: may be dropped, but not
//     changed.
//   - unevaluated… and $dynamicRef: the subschema and everything that it applies must stay the
//     same.
//
// There is one deliberate exception: a new optional property is accepted where unknown properties
// were allowed, although old messages may have used its name for another purpose.
func Compatible(older, newer []byte) error {
	a, err := compile(unlimited(), "older", 1, older, false)
	if err != nil {
		return err
	}
	b, err := compile(unlimited(), "newer", 1, newer, false)
	if err != nil {
		return err
	}
	return compatible(documentMeter(context.Background()), a, b)
}

// compatible is [Compatible] for compiled documents, within the budget of m.
func compatible(m *meter, older, newer *compiled) error {
	if older.root().DraftVersion != newer.root().DraftVersion {
		return fmt.Errorf("%w: $schema names a different draft", ErrIncompatible)
	}

	c := newComparison(m, older, newer)
	covered := false
	stopped := m.run(func() { covered = c.covers(older.root(), newer.root()) })
	switch {
	case covered:
		return nil
	case stopped == errCanceled:
		return stopped
	case stopped != nil:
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
	meter        *meter
	weights      map[*jsonschema.Schema]int64 // see weight
	// required caches each subschema's "required" names.
	required map[*jsonschema.Schema]map[string]bool
	strict   bool // disables the deliberate exception
	// reverse compares in the other direction, and has reversed set; see isNoWider.
	reverse  *comparison
	reversed bool
	// why is the first reason for rejection. A method that tries several proofs restores it if one
	// of them succeeds.
	why string
}

func newComparison(m *meter, older, newer *compiled) *comparison {
	// From now on, matching the documents' patterns counts against the comparison's budget.
	older.patterns.meter = m
	newer.patterns.meter = m

	c := &comparison{
		older: older, newer: newer, verdicts: map[pair]bool{}, meter: m,
		weights:  map[*jsonschema.Schema]int64{},
		required: map[*jsonschema.Schema]map[string]bool{},
	}
	c.same = &equivalence{older: older, newer: newer, assumed: map[pair]bool{}, meter: m}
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
	c.meter.spend(100)
	p := pair{older, newer}
	if verdict, known := c.verdicts[p]; known {
		return verdict
	}

	// Two cycles of different lengths recurse once for each pair of their subschemas.
	c.meter.chargeMemory(100 + frameBytes)
	c.verdicts[p] = true // the assumption
	mark := len(c.trail)
	c.trail = append(c.trail, p)
	covered := c.compare(older, newer)
	c.meter.held -= frameBytes
	if covered {
		return true
	}

	// The assumption was false, and so may be every verdict that was reached under it.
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
		olds := conjuncts(older)
		c.meter.spend(c.weight(append(olds, newer)))
		return rawOf(c.newer.document, newer) == true || c.keepsProperties(newer, olds, nil)
	case acceptsNone(newer):
		return c.reject(newer, "it no longer accepts any value")
	case older.Bool == nil && older.DraftVersion != newer.DraftVersion:
		return c.reject(newer, "it uses a different draft")
	}

	olds, news := conjuncts(older), conjuncts(newer)
	// Each new conjunct is compared with each old one.
	c.meter.spend(int64(len(news))*c.weight(olds) + int64(len(olds))*c.weight(news))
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

// weight returns the steps for comparing the keywords of some subschemas with those of another.
func (c *comparison) weight(all []*jsonschema.Schema) (sum int64) {
	for _, s := range all {
		w, known := c.weights[s]
		if !known {
			w = 1000 + 300*int64(len(edges(s))+len(s.Required)) + boundSteps(s)
			w += 10 * int64(len(s.Location)) // rawOf
			for _, v := range valuesOf(s) {
				w += 200 + 30*int64(len(canonical(v))) + sortSteps(v)
			}
			c.weights[s] = w
		}
		sum += w
	}
	return sum
}

// patternsOf returns the entries of patternProperties, and charges for sorting them.
func (c *comparison) patternsOf(s *jsonschema.Schema) []patternMember {
	c.meter.spend(50 + 400*int64(len(s.PatternProperties)))
	return patternMembers(s)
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

// byOld reports whether a condition holds for at least one conjunct of the old subschema.
type byOld func(follows func(o *jsonschema.Schema) bool) bool

// implied reports whether every assertion of the new conjunct n follows from one of olds, the
// conjuncts of older. The other implied… methods each do so for one group of keywords, and use the
// same names: o for an old conjunct and n for a new one.
func (c *comparison) implied(
	older *jsonschema.Schema, olds []*jsonschema.Schema, n *jsonschema.Schema,
) bool {
	by := func(follows func(o *jsonschema.Schema) bool) bool {
		return slices.ContainsFunc(olds, follows)
	}
	if n.Bool != nil {
		if *n.Bool || by(acceptsNone) {
			return true
		}
		return c.reject(n, "it no longer accepts any value")
	}

	for _, a := range scalars {
		if a.asserted(n) && !by(func(o *jsonschema.Schema) bool { return a.follows(o, n) }) {
			return c.reject(n, "%s is new or narrower", a.keyword)
		}
	}
	return c.impliedFormat(by, n) &&
		c.impliedSame(by, n) &&
		c.impliedRequired(olds, n) &&
		c.impliedAnyOf(older, olds, n) &&
		c.impliedOneOf(olds, n) &&
		c.impliedItems(by, n) &&
		c.impliedProperties(olds, n)
}

// impliedAnyOf reports whether the new anyOf covers the old subschema. It can prove this in two
// cases: every branch of an old union is covered by a new branch, or one new branch covers the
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
	coversAll := func(union []*jsonschema.Schema) bool {
		for i, branch := range union {
			if !within(i, branch) {
				return false
			}
		}
		return len(union) > 0
	}
	coversBranches := func(o *jsonschema.Schema) bool { return coversAll(o.AnyOf) || coversAll(o.OneOf) }

	// Why a single branch fails explains nothing, whether or not another succeeds.
	why := c.why
	covered := slices.ContainsFunc(olds, coversBranches) || within(0, older)
	c.why = why
	if covered {
		return true
	}
	return c.reject(n, "anyOf does not cover everything that was accepted before")
}
