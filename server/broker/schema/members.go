package schema

import (
	"slices"
	"strconv"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/santhosh-tekuri/jsonschema/v6/kind"
)

// enumHashed is the size from which an enum is stored in a hash table.
const enumHashed = 16

// members validates the members of an array or object on the validator's behalf. The validator
// would collect an error for every member; members stops after a few. It also has the keywords that
// must charge for their work as they run.
type members struct {
	properties map[string]*node
	patterns   []patternNode
	additional any   // nil, bool or *node
	names      *node // propertyNames

	prefix      []*node
	items       any // for the items after prefix: nil, bool or *node
	contains    *node
	minContains *int
	maxContains *int
	marks       bool // items that match contains count as evaluated, since draft 2020-12
	unique      bool

	pattern *pattern

	constant   *any
	constText  string          // in canonical form
	enum       map[string]bool // allowed values, in canonical form
	enumValues []any
}

// patternNode is one entry of patternProperties, with the cost of its subschema.
type patternNode struct {
	*pattern
	node *node
}

// patternMember is one entry of patternProperties.
type patternMember struct {
	pattern string
	regexp  jsonschema.Regexp
	schema  *jsonschema.Schema
}

// takeMembers moves the keywords that members validates out of s. It returns nil if s has none.
func takeMembers(s *jsonschema.Schema, all nodes) *members {
	m := &members{}
	m.takeObjectKeywords(s, all)
	m.takeArrayKeywords(s, all)
	m.takeValueKeywords(s)

	checksArrays := m.checksItems() || m.contains != nil || m.unique
	checksValues := m.enum != nil || m.pattern != nil || m.constant != nil
	if !m.checksObjects() && !checksArrays && !checksValues {
		return nil
	}
	return m
}

func (m *members) checksObjects() bool {
	return m.properties != nil || m.patterns != nil || m.additional != nil || m.names != nil
}

func (m *members) checksItems() bool { return m.prefix != nil || m.items != nil }

// nodeOr returns the node for a keyword's value if that is a subschema, and otherwise the value.
func (all nodes) nodeOr(v any) any {
	if sub, ok := v.(*jsonschema.Schema); ok {
		return all[sub]
	}
	return v
}

func (m *members) takeObjectKeywords(s *jsonschema.Schema, all nodes) {
	if s.Properties != nil {
		m.properties = make(map[string]*node, len(s.Properties))
	}
	for name, sub := range s.Properties {
		m.properties[name] = all[sub]
	}
	for _, p := range patternMembers(s) {
		compiled := p.regexp.(documentPattern).pattern
		m.patterns = append(m.patterns, patternNode{compiled, all[p.schema]})
	}
	m.additional = all.nodeOr(s.AdditionalProperties)
	m.names = all[s.PropertyNames]

	s.Properties, s.PatternProperties, s.AdditionalProperties, s.PropertyNames = nil, nil, nil, nil
}

func (m *members) takeArrayKeywords(s *jsonschema.Schema, all nodes) {
	prefix, items := itemsOf(s)
	for _, sub := range prefix {
		m.prefix = append(m.prefix, all[sub])
	}
	m.items = all.nodeOr(items)
	m.contains = all[s.Contains]
	m.minContains, m.maxContains = s.MinContains, s.MaxContains
	m.marks = s.DraftVersion >= 2020
	m.unique = s.UniqueItems

	s.PrefixItems, s.Items2020, s.Items, s.AdditionalItems = nil, nil, nil, nil
	s.Contains, s.MinContains, s.MaxContains = nil, nil, nil
	s.UniqueItems = false
}

// takeValueKeywords takes pattern, and those uses of const and enum that are not cheap to check.
func (m *members) takeValueKeywords(s *jsonschema.Schema) {
	if s.Pattern != nil {
		m.pattern = s.Pattern.(documentPattern).pattern
		s.Pattern = nil
	}

	if s.Const != nil && mayHoldNumber(*s.Const) {
		// Before 2019-09, the validator skips extensions next to $ref, but still compiles const.
		if s.Ref != nil && s.DraftVersion < 2019 {
			s.AllOf = append(s.AllOf, s.Ref)
			s.Ref = nil
		}
		m.constant = s.Const
		m.constText = canonical(*s.Const)
		s.Const = nil
	}

	if s.Enum == nil {
		return
	}
	values := s.Enum.Values
	if len(values) >= enumHashed || slices.ContainsFunc(values, mayHoldNumber) {
		m.enumValues = values
		m.enum = make(map[string]bool, len(values))
		for _, v := range values {
			m.enum[canonical(v)] = true
		}
		s.Enum = nil
	}
}

// mayHoldNumber reports whether the validator may need exact arithmetic to compare a value with v.
func mayHoldNumber(v any) bool {
	switch v.(type) {
	case nil, bool, string:
		return false
	}
	return true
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
	work := meterOf(ctx)
	if m.constant != nil && work.canonical(v) != m.constText {
		ctx.AddError(&kind.Const{Got: v, Want: *m.constant})
		return
	}
	if m.enum != nil && !m.enum[work.canonical(v)] {
		ctx.AddError(&kind.Enum{Got: v, Want: m.enumValues})
		return
	}
	switch v := v.(type) {
	case map[string]any:
		m.object(work, ctx, v)
	case []any:
		m.array(work, ctx, v)
	case string:
		if m.pattern != nil && !m.pattern.match(work, v) {
			ctx.AddError(&kind.Pattern{Got: v, Want: m.pattern.text})
		}
	}
}

// errorQuota collects the errors for one array or object. It accepts fewer the deeper the value is
// nested, which keeps every report small.
type errorQuota struct {
	ctx  *jsonschema.ValidatorContext
	left int // errors it will still accept
}

func newErrorQuota(ctx *jsonschema.ValidatorContext) *errorQuota {
	depth := len(ctx.ValueLocation()) - 1 // the first token is the meter's
	return &errorQuota{ctx: ctx, left: max(8>>depth, 1)}
}

// add records err, which may be nil, and reports whether to stop validating this value.
func (e *errorQuota) add(err error) (enough bool) {
	if err == nil {
		return false
	}
	e.ctx.AddErr(err)
	e.left--
	// The validator omits the kind if its caller only needs to know whether there is an error.
	return e.left <= 0 || err.(*jsonschema.ValidationError).ErrorKind == nil
}

// object checks the properties of an object.
func (m *members) object(work *meter, ctx *jsonschema.ValidatorContext, obj map[string]any) {
	if !m.checksObjects() {
		return
	}
	found := newErrorQuota(ctx)

	// Visit the names in order, so that the report and the steps do not depend on map order (S1).
	work.spend(nameSteps(obj))
	work.chargeMemory(int64(len(obj)) * levelBytes)
	names := make([]string, 0, 16) // on the stack for most objects
	names = slices.Grow(names, len(obj))
	for name := range obj {
		names = append(names, name)
	}
	slices.Sort(names)

	var surplus []string
	for _, name := range names {
		work.spend(int64(len(name)) / 2) // sorting and hashing it
		if m.names != nil {
			err := m.names.apply(work, ctx, name, name)
			if err != nil && found.add(badName(name, err)) {
				return
			}
		}
		enough, extra := m.property(work, ctx, found, name, obj[name])
		if enough {
			return
		}
		if extra {
			surplus = append(surplus, name)
		}
	}

	// Release names, and charge for surplus instead, which the error retains.
	work.chargeMemory(int64(cap(surplus)-len(obj)) * levelBytes)
	if len(surplus) > 0 {
		ctx.AddError(&kind.AdditionalProperties{Properties: surplus})
	}
}

// badName wraps the error for a name that does not match propertyNames.
func badName(name string, err error) error {
	cause := err.(*jsonschema.ValidationError)
	if cause.ErrorKind == nil {
		return cause
	}
	return &jsonschema.ValidationError{
		InstanceLocation: cause.InstanceLocation[:len(cause.InstanceLocation)-1],
		ErrorKind:        &kind.PropertyNames{Property: name},
		Causes:           []*jsonschema.ValidationError{cause},
	}
}

// property validates one property. surplus means the schema does not allow that name.
func (m *members) property(
	work *meter, ctx *jsonschema.ValidatorContext, found *errorQuota, name string, v any,
) (enough, surplus bool) {
	evaluated := false
	if s, ok := m.properties[name]; ok {
		evaluated = true
		enough = found.add(s.apply(work, ctx, v, name))
	}
	for i := 0; i < len(m.patterns) && !enough; i++ {
		if p := &m.patterns[i]; p.match(work, name) {
			evaluated = true
			enough = found.add(p.node.apply(work, ctx, v, name))
		}
	}
	if !evaluated && m.additional != nil {
		evaluated = true
		switch additional := m.additional.(type) {
		case bool:
			surplus = !additional
		case *node:
			enough = found.add(additional.apply(work, ctx, v, name))
		}
	}
	if evaluated {
		ctx.EvaluatedProp(name)
	}
	return enough, surplus
}

// array checks the items of an array.
func (m *members) array(work *meter, ctx *jsonschema.ValidatorContext, arr []any) {
	if m.unique {
		if i, j := duplicates(work, arr); i >= 0 {
			ctx.AddError(&kind.UniqueItems{Duplicates: [2]int{i, j}})
		}
	}
	m.eachItem(work, ctx, arr)
	if m.contains != nil {
		m.checkContains(work, ctx, arr)
	}
}

// eachItem validates each item against the subschema for its index.
func (m *members) eachItem(work *meter, ctx *jsonschema.ValidatorContext, arr []any) {
	if !m.checksItems() {
		return
	}
	found := newErrorQuota(ctx)
	rest, _ := m.items.(*node)
	for i, item := range arr {
		s := rest
		if i < len(m.prefix) {
			s = m.prefix[i]
		} else if s == nil {
			break
		}
		if found.add(s.apply(work, ctx, item, strconv.Itoa(i))) {
			return
		}
	}
	if open, ok := m.items.(bool); ok && !open && len(arr) > len(m.prefix) {
		ctx.AddError(&kind.AdditionalItems{Count: len(arr) - len(m.prefix)})
	}
}

// checkContains counts the items that match "contains". The report does not explain why the others
// fail.
func (m *members) checkContains(work *meter, ctx *jsonschema.ValidatorContext, arr []any) {
	const shown = 100 // maximum number of indexes in a report
	var matched []int
	n := 0
	for i, item := range arr {
		held := work.held
		if m.contains.apply(work, ctx, item, strconv.Itoa(i)) != nil {
			work.held = held // the error is dropped
			continue
		}
		n++
		if len(matched) < shown {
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
