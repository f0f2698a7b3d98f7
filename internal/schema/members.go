package schema

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/santhosh-tekuri/jsonschema/v6/kind"
)

// enumHashed is the size from which an enum is stored in a hash table.
const enumHashed = 16

// members validates the members of an array or object on the validator's behalf. The validator
// would collect an error for every member; members stops after a few.
type members struct {
	properties map[string]*jsonschema.Schema
	patterns   []patternMember
	additional any // nil, bool or *jsonschema.Schema
	names      *jsonschema.Schema

	prefix      []*jsonschema.Schema
	items       any // for the items after prefix: nil, bool or *jsonschema.Schema
	contains    *jsonschema.Schema
	minContains *int
	maxContains *int
	marks       bool // items that match contains count as evaluated, since draft 2020-12
	unique      bool

	enum       map[string]bool // allowed values, in canonical form
	enumValues []any
}

// patternMember is one entry of patternProperties.
type patternMember struct {
	pattern string
	regexp  jsonschema.Regexp
	schema  *jsonschema.Schema
}

// takeMembers moves the keywords for members and large enums out of s. It returns nil if s has
// none.
func takeMembers(s *jsonschema.Schema) *members {
	m := &members{
		properties: s.Properties, additional: s.AdditionalProperties, names: s.PropertyNames,
		contains: s.Contains, minContains: s.MinContains, maxContains: s.MaxContains,
		marks: s.DraftVersion >= 2020, unique: s.UniqueItems,
	}
	m.patterns = patternMembers(s)
	m.prefix, m.items = itemsOf(s)
	if s.Enum != nil && len(s.Enum.Values) >= enumHashed {
		m.enum, m.enumValues = make(map[string]bool, len(s.Enum.Values)), s.Enum.Values
		for _, v := range m.enumValues {
			m.enum[canonical(v)] = true
		}
		s.Enum = nil
	}
	if m.properties == nil && m.patterns == nil && m.additional == nil && m.names == nil &&
		m.prefix == nil && m.items == nil && m.contains == nil && !m.unique && m.enum == nil {
		return nil
	}
	s.Properties, s.PatternProperties, s.AdditionalProperties, s.PropertyNames = nil, nil, nil, nil
	s.PrefixItems, s.Items2020, s.Items, s.AdditionalItems = nil, nil, nil, nil
	s.Contains, s.MinContains, s.MaxContains, s.UniqueItems = nil, nil, nil, false
	return m
}

// patternMembers returns the entries of patternProperties, ordered by pattern.
func patternMembers(s *jsonschema.Schema) (all []patternMember) {
	for re, schema := range s.PatternProperties {
		all = append(all, patternMember{re.String(), re, schema})
	}
	slices.SortFunc(all, func(a, b patternMember) int { return strings.Compare(a.pattern, b.pattern) })
	return all
}

// itemsOf returns the subschemas for the first items of an array, and the one for all further
// items. The keywords differ between drafts.
func itemsOf(s *jsonschema.Schema) (prefix []*jsonschema.Schema, rest any) {
	if s.DraftVersion >= 2020 {
		if s.Items2020 != nil {
			rest = s.Items2020
		}
		return s.PrefixItems, rest
	}
	switch items := s.Items.(type) {
	case *jsonschema.Schema:
		return nil, items
	case []*jsonschema.Schema:
		return items, s.AdditionalItems
	}
	return nil, nil
}

// Validate implements jsonschema.SchemaExt.
func (m *members) Validate(ctx *jsonschema.ValidatorContext, v any) {
	if m.enum != nil && !m.enum[canonical(v)] {
		ctx.AddError(&kind.Enum{Got: v, Want: m.enumValues})
		return
	}
	switch v := v.(type) {
	case map[string]any:
		m.object(ctx, v)
	case []any:
		m.array(ctx, v)
	}
}

// errorsOf collects the errors for one array or object. It accepts fewer the deeper the value is
// nested, which keeps every report small.
type errorsOf struct {
	ctx  *jsonschema.ValidatorContext
	left int // errors it will still accept
}

func newErrorsOf(ctx *jsonschema.ValidatorContext) *errorsOf {
	return &errorsOf{ctx: ctx, left: max(8>>len(ctx.ValueLocation()), 1)}
}

// add records err, which may be nil, and reports whether to stop validating this value.
func (e *errorsOf) add(err error) (enough bool) {
	if err == nil {
		return false
	}
	e.ctx.AddErr(err)
	e.left--
	// The validator omits the kind if its caller only needs to know whether there is an error.
	return e.left <= 0 || err.(*jsonschema.ValidationError).ErrorKind == nil
}

// object checks the properties of an object.
func (m *members) object(ctx *jsonschema.ValidatorContext, obj map[string]any) {
	if m.properties == nil && m.patterns == nil && m.additional == nil && m.names == nil {
		return
	}
	found := newErrorsOf(ctx)
	var surplus []string
	for _, name := range slices.Sorted(maps.Keys(obj)) {
		if m.names != nil {
			if err := m.names.Validate(name); err != nil {
				named := err.(*jsonschema.ValidationError)
				named.InstanceLocation = slices.Clone(ctx.ValueLocation())
				named.ErrorKind = &kind.PropertyNames{Property: name}
				if found.add(named) {
					return
				}
			}
		}
		enough, extra := m.property(ctx, found, name, obj[name])
		if enough {
			return
		}
		if extra {
			surplus = append(surplus, name)
		}
	}
	if len(surplus) > 0 {
		ctx.AddError(&kind.AdditionalProperties{Properties: surplus})
	}
}

// property validates one property. surplus means the schema does not allow that name.
func (m *members) property(
	ctx *jsonschema.ValidatorContext, found *errorsOf, name string, v any,
) (enough, surplus bool) {
	evaluated := false
	if s, ok := m.properties[name]; ok {
		evaluated = true
		enough = found.add(ctx.Validate(s, v, []string{name}))
	}
	for i := 0; i < len(m.patterns) && !enough; i++ {
		if p := &m.patterns[i]; p.regexp.MatchString(name) {
			evaluated = true
			enough = found.add(ctx.Validate(p.schema, v, []string{name}))
		}
	}
	if !evaluated && m.additional != nil {
		evaluated = true
		switch additional := m.additional.(type) {
		case bool:
			surplus = !additional
		case *jsonschema.Schema:
			enough = found.add(ctx.Validate(additional, v, []string{name}))
		}
	}
	if evaluated {
		ctx.EvaluatedProp(name)
	}
	return enough, surplus
}

func (m *members) array(ctx *jsonschema.ValidatorContext, arr []any) {
	if m.unique {
		if i, j := duplicates(arr); i >= 0 {
			ctx.AddError(&kind.UniqueItems{Duplicates: [2]int{i, j}})
		}
	}
	m.eachItem(ctx, arr)
	if m.contains != nil {
		m.matching(ctx, arr)
	}
}

func (m *members) eachItem(ctx *jsonschema.ValidatorContext, arr []any) {
	if m.prefix == nil && m.items == nil {
		return
	}
	found := newErrorsOf(ctx)
	rest, _ := m.items.(*jsonschema.Schema)
	for i, item := range arr {
		s := rest
		if i < len(m.prefix) {
			s = m.prefix[i]
		} else if s == nil {
			break
		}
		if found.add(ctx.Validate(s, item, []string{strconv.Itoa(i)})) {
			return
		}
	}
	if open, ok := m.items.(bool); ok && !open && len(arr) > len(m.prefix) {
		ctx.AddError(&kind.AdditionalItems{Count: len(arr) - len(m.prefix)})
	}
}

// matching counts the items that match "contains". The report does not explain why the others fail.
func (m *members) matching(ctx *jsonschema.ValidatorContext, arr []any) {
	const shown = 100 // maximum number of indexes in a report
	var matched []int
	n := 0
	for i, item := range arr {
		if ctx.Validate(m.contains, item, []string{strconv.Itoa(i)}) != nil {
			continue
		}
		if n++; len(matched) < shown {
			matched = append(matched, i)
		}
		if m.marks {
			ctx.EvaluatedItem(i)
		}
	}
	switch {
	case m.minContains != nil && n < *m.minContains:
		ctx.AddError(&kind.MinContains{Got: matched, Want: *m.minContains})
	case m.minContains == nil && n == 0:
		ctx.AddError(&kind.Contains{})
	}
	if m.maxContains != nil && n > *m.maxContains {
		ctx.AddError(&kind.MaxContains{Got: matched, Want: *m.maxContains})
	}
}
