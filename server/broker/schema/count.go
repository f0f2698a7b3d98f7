package schema

import (
	"encoding/json"
	neturl "net/url"
	"slices"
	"strconv"
	"strings"
)

// Limits checked before compiling, because compile time is quadratic in these counts.
const (
	maxSubschemas = 8192 // subschemas in a document
	// maxForeignRefs limits references to locations where no keyword expects a subschema, such as
	// #/components/a.
	maxForeignRefs = 256
)

// Bytes that a compiled document retains.
const (
	schemaBytes = 1200 // a subschema, with its node and members
	objectBytes = 400  // a decoded object
	valueBytes  = 100  // any decoded value, with its entry in an enum
)

// weigh charges for compiling v, apart from subschemas and patterns. It returns the number of
// values that a reference could turn into subschemas.
//
// The compiler stores several copies of each subschema's URL, and an error stores each token of its
// location, so a long name costs memory for everything below it. url is the length of v's URL.
func weigh(m *meter, v any, url, depth int64) (candidates int) {
	m.spend(300)
	m.chargeMemory(valueBytes + depth*levelBytes)
	switch v := v.(type) {
	case bool:
		m.chargeMemory(4 * url)
		return 1
	case string:
		m.chargeMemory(2 * int64(len(v)))
	case json.Number:
		m.spend(4 * numberSteps(v))
		m.chargeMemory(2*int64(len(v)) + digitsOf(v)/2)
	case []any:
		for _, item := range v {
			candidates += weigh(m, item, url+6, depth+1) // a slash and an index
		}
	case map[string]any:
		for _, keyword := range []string{"$id", "id"} {
			id, _ := v[keyword].(string)
			url += int64(len(id))
		}
		m.chargeMemory(objectBytes + 4*url)
		for name, value := range v {
			m.chargeMemory(2 * int64(len(name)))
			below := url + 1 + int64(len(neturl.PathEscape(name)))
			candidates += weigh(m, value, below, depth+1)
		}
		candidates++
	}
	return candidates
}

// uniqueSteps returns the steps for checking that lists in a document have no duplicates, as the
// meta-schema demands. Arrays and objects can be chosen to collide in the validator's hash table,
// which then compares every pair.
//
// keyword is the name that v has in its parent. oldDraft is set below a $schema that names a draft
// before 2019-09, where an enum must have no duplicates either.
func uniqueSteps(v any, keyword string, oldDraft bool) (steps int64) {
	switch v := v.(type) {
	case []any:
		unique := keyword == "required" || keyword == "type" || (keyword == "enum" && oldDraft)
		var containers, containerSteps int64
		for _, item := range v {
			steps += uniqueSteps(item, "", oldDraft)
			if unique && isContainer(item) {
				m := unlimited()
				weigh(m, item, 0, 0)
				containers++
				containerSteps += m.steps
			}
		}
		steps += containers * containerSteps / 4
	case map[string]any:
		draft, _ := v["$schema"].(string)
		oldDraft = oldDraft || strings.Contains(draft, "draft-0")
		for name, value := range v {
			// The lists in dependencies and dependentRequired are checked like "required".
			if isList(value) && strings.HasPrefix(keyword, "dependen") {
				name = "required"
			}
			steps += uniqueSteps(value, name, oldDraft)
		}
	}
	return steps
}

// isContainer reports whether v is an array or an object.
func isContainer(v any) bool {
	_, object := v.(map[string]any)
	return object || isList(v)
}

// checkCounts rejects a document that would take seconds to compile. candidates is the result of
// [weigh].
func checkCounts(m *meter, document any, candidates int) *Error {
	c := &counter{places: map[string]bool{}}
	c.subschema("#", document)
	if len(c.places) > maxSubschemas {
		return reject(ReasonPaths, "the document has more than %d subschemas", maxSubschemas)
	}

	// A foreign target is one that c has not found. The compiler may be surprised by more targets:
	// the draft may lack the keyword, or the pointer may start at an embedded resource.
	root, _ := document.(map[string]any)
	draft, _ := root["$schema"].(string)
	foreign := map[string]bool{}
	unexpected := map[reference]bool{}
	resources := references(document, func(r reference) {
		if !c.places[r.target] {
			foreign[r.target] = true
		}
		if !c.places[r.target] || r.resource > 0 || !knownIn(draft, r.target) {
			unexpected[r] = true
		}
	})
	if len(foreign) > maxForeignRefs {
		return reject(ReasonPaths,
			"the document has more than %d references to locations where no keyword "+
				"expects a subschema", maxForeignRefs)
	}

	// The compiler checks each unexpected target against the meta-schema, even if it lies within
	// another target. Any object may then turn out to be a subschema.
	n := int64(len(c.places))
	passes := int64(1)
	if len(unexpected) > 0 {
		n = int64(candidates)
		passes += nesting(document, unexpected)
	}
	onePass := n*20e3 + uniqueSteps(document, "", false)
	m.spend((passes-1)*m.steps + passes*onePass)

	// It searches one list for each subschema and another for the subschema's resource, and copies
	// its tables for each unexpected target.
	searches := n * (n*6 + resources*20)
	copies := int64(len(unexpected)) * (n*100 + resources*300)
	m.spend(searches + copies)
	return nil
}

// knownIn reports whether a draft has all the keywords in a pointer that [counter] has found. It
// may mistake the name of a property for a keyword.
func knownIn(draft, pointer string) bool {
	var later []string // keywords that were introduced after the draft
	switch {
	case strings.Contains(draft, "draft-0"):
		later = []string{
			"contains", "propertyNames", "if", "then", "else", "$defs", "dependentSchemas",
			"unevaluatedProperties", "unevaluatedItems", "contentSchema", "prefixItems",
		}
	case strings.Contains(draft, "2019"):
		later = []string{"prefixItems"}
	}
	return !slices.ContainsFunc(strings.Split(pointer, "/"), func(token string) bool {
		return slices.Contains(later, token)
	})
}

// nesting returns the most targets of references that contain each other. It identifies a target by
// the last token of its pointer, because the rest depends on the enclosing $id.
func nesting(document any, references map[reference]bool) int64 {
	last := map[string]bool{}
	for r := range references {
		target, _ := neturl.PathUnescape(r.target)
		last[target[strings.LastIndexByte(target, '/')+1:]] = true
	}

	var count func(token string, v any) int64
	count = func(token string, v any) (n int64) {
		switch v := v.(type) {
		case []any:
			for i, item := range v {
				n = max(n, count(strconv.Itoa(i), item))
			}
		case map[string]any:
			for name, value := range v {
				n = max(n, count(escapeToken(name), value))
			}
			if last[token] {
				n++
			}
		}
		return n
	}
	return count("#", document)
}

// counter collects the JSON pointers of all subschemas.
type counter struct{ places map[string]bool }

func (c *counter) subschema(at string, v any) {
	c.places[at] = true
	obj, ok := v.(map[string]any)
	if !ok {
		return
	}
	for keyword, value := range obj {
		below := at + "/" + escapeToken(keyword)
		switch value := value.(type) {
		case map[string]any:
			if holdsNamed[keyword] {
				for name, sub := range value {
					c.subschema(below+"/"+escapeToken(name), sub)
				}
			} else if holdsOne[keyword] {
				c.subschema(below, value)
			}
		case []any:
			if holdsMany[keyword] {
				for i, sub := range value {
					c.subschema(below+"/"+strconv.Itoa(i), sub)
				}
			}
		case bool:
			if holdsOne[keyword] {
				c.subschema(below, value)
			}
		}
	}
}

// reference is the value of a keyword such as $ref.
type reference struct {
	resource int64 // the enclosing object with an ID, or 0 for the root
	target   string
}

// references calls visit for every reference in a document. It returns the number of objects below
// the root that have an ID.
func references(document any, visit func(reference)) (resources int64) {
	var walk func(v any, resource int64, root bool)
	walk = func(v any, resource int64, root bool) {
		switch v := v.(type) {
		case map[string]any:
			if !root && (hasID(v, "$id") || hasID(v, "id")) {
				resources++
				resource = resources
			}
			for _, keyword := range []string{"$ref", "$dynamicRef", "$recursiveRef"} {
				if target, ok := v[keyword].(string); ok {
					visit(reference{resource, target})
				}
			}
			for _, value := range v {
				walk(value, resource, false)
			}
		case []any:
			for _, value := range v {
				walk(value, resource, false)
			}
		}
	}
	walk(document, 0, true)
	return resources
}

// hasID reports whether a keyword gives obj a URL of its own, rather than just an anchor.
func hasID(obj map[string]any, keyword string) bool {
	id, _ := obj[keyword].(string)
	return id != "" && id[0] != '#'
}
