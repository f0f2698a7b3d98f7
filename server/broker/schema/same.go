package schema

import (
	"maps"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// annotations are the keywords that do not affect validation. A document that differs only in these
// is not a new version.
var annotations = map[string]bool{
	"title": true, "description": true, "examples": true, "$comment": true, "default": true,
	"deprecated": true, "readOnly": true, "writeOnly": true,
}

// The keywords that contain one subschema, a list of subschemas, or subschemas by name.
var (
	holdsOne = map[string]bool{
		"not": true, "if": true, "then": true, "else": true, "items": true, "contains": true,
		"propertyNames": true, "additionalProperties": true, "additionalItems": true,
		"unevaluatedProperties": true, "unevaluatedItems": true, "contentSchema": true,
	}
	holdsMany = map[string]bool{
		"allOf": true, "anyOf": true, "oneOf": true, "prefixItems": true, "items": true,
	}
	holdsNamed = map[string]bool{
		"properties": true, "patternProperties": true, "$defs": true, "definitions": true,
		"dependentSchemas": true, "dependencies": true,
	}
)

// withoutAnnotations returns a copy of a subschema's JSON without annotations at any level. A
// property that is called "title" is not an annotation.
func withoutAnnotations(v any) any {
	obj, ok := v.(map[string]any)
	if !ok {
		return v
	}
	out := make(map[string]any, len(obj))
	for keyword, value := range obj {
		if annotations[keyword] {
			continue
		}
		switch value := value.(type) {
		case map[string]any:
			if holdsOne[keyword] {
				out[keyword] = withoutAnnotations(value)
				continue
			}
			if holdsNamed[keyword] {
				named := make(map[string]any, len(value))
				for name, sub := range value {
					named[name] = withoutAnnotations(sub)
				}
				out[keyword] = named
				continue
			}
		case []any:
			if holdsMany[keyword] {
				list := make([]any, len(value))
				for i, sub := range value {
					list[i] = withoutAnnotations(sub)
				}
				out[keyword] = list
				continue
			}
		}
		out[keyword] = value
	}
	return out
}

// sameDocument reports whether two documents are the same JSON value apart from annotations.
func sameDocument(a, b any) bool {
	return canonical(withoutAnnotations(a)) == canonical(withoutAnnotations(b))
}

// equivalence compares subschemas of two documents, including everything that they refer to.
type equivalence struct {
	older, newer *compiled
	assumed      map[pair]bool // pairs that were or are being compared
	meter        *meter
}

// pair is a subschema of each of two versions.
type pair struct{ older, newer *jsonschema.Schema }

// same reports whether two subschemas are the same apart from annotations. If a recursion returns
// to a pair that is being compared, same assumes that the pair is equal; a real difference is found
// elsewhere in it.
func (c *equivalence) same(older, newer *jsonschema.Schema) bool {
	p := pair{older, newer}
	if c.assumed[p] {
		return true
	}
	c.assumed[p] = true
	c.meter.chargeMemory(frameBytes)
	defer func() { c.meter.held -= frameBytes }()

	oldText := ownKeywords(c.meter, c.older, older)
	newText := ownKeywords(c.meter, c.newer, newer)
	if !maps.Equal(oldText, newText) {
		return c.differ()
	}

	a, b := edges(older), edges(newer)
	c.meter.spend(300 * int64(len(a)+len(b)))
	if len(a) != len(b) {
		return c.differ()
	}
	for i := range a {
		if !a[i].sameLabel(b[i]) || !c.same(a[i].to, b[i].to) {
			return c.differ()
		}
	}
	return true
}

// differ returns false. It forgets all pairs, because some may depend on an assumption that turned
// out to be wrong.
func (c *equivalence) differ() bool {
	c.assumed = map[pair]bool{} // clear would take as long as the map was ever large
	return false
}

// ownKeywords returns the keywords of a subschema with their values as canonical texts. It omits
// annotations, and replaces nested subschemas by their shape.
func ownKeywords(m *meter, c *compiled, s *jsonschema.Schema) map[string]string {
	m.spend(1000 + 10*int64(len(s.Location)))
	raw := rawOf(c.document, s)
	obj, ok := raw.(map[string]any)
	if !ok {
		return map[string]string{"": canonical(raw)}
	}
	own := make(map[string]string, len(obj))
	for keyword, value := range obj {
		switch {
		case annotations[keyword]:
		case keyword == "$defs" || keyword == "definitions":
			// A definition matters only if a reference leads to it, and is compared there.
		case keyword == "dependencies":
			own[keyword] = m.canonical(onlyLists(value))
		case holdsSubschemas(keyword, value):
			own[keyword] = shape(value)
		default:
			own[keyword] = m.canonical(value)
		}
	}
	return own
}

// holdsSubschemas reports whether a keyword's value consists of subschemas. "items" can hold either
// one or a list.
func holdsSubschemas(keyword string, value any) bool {
	one := holdsOne[keyword] && isSchema(value)
	many := holdsMany[keyword] && isList(value)
	return one || many || holdsNamed[keyword]
}

// shape returns a text that differs for a list of subschemas, a single subschema, true and false.
func shape(v any) string {
	switch v := v.(type) {
	case []any:
		return "list"
	case bool:
		return canonical(v)
	default:
		return "one"
	}
}

func isSchema(v any) bool {
	_, object := v.(map[string]any)
	_, boolean := v.(bool)
	return object || boolean
}

func isList(v any) bool {
	_, ok := v.([]any)
	return ok
}

// onlyLists returns the value of the keyword dependencies with all subschemas replaced by the same
// text, so that only the lists of names remain.
func onlyLists(v any) any {
	obj, ok := v.(map[string]any)
	if !ok {
		return v
	}
	lists := maps.Clone(obj)
	for name, value := range obj {
		if !isList(value) {
			lists[name] = "subschema"
		}
	}
	return lists
}
