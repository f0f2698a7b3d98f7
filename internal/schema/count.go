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
	m.hold(valueBytes + depth*levelBytes)
	switch v := v.(type) {
	case bool:
		m.hold(4 * url)
		return 1
	case string:
		m.hold(2 * int64(len(v)))
	case json.Number:
		m.spend(4 * numberSteps(v))
		m.hold(2*int64(len(v)) + digitsOf(v)/2)
	case []any:
		for _, item := range v {
			candidates += weigh(m, item, url+6, depth+1)
		}
	case map[string]any:
		for _, keyword := range []string{"$id", "id"} {
			id, _ := v[keyword].(string)
			url += int64(len(id))
		}
		m.hold(objectBytes + 4*url)
		for name, value := range v {
			m.hold(2 * int64(len(name)))
			candidates += weigh(m, value, url+1+int64(len(neturl.PathEscape(name))), depth+1)
		}
		candidates++
	}
	return candidates
}

// uniqueSteps returns the steps for checking that lists in a document have no duplicates, as the
// meta-schema demands. Arrays and objects can be chosen to collide in the validator's hash table,
// which then compares every pair. keyword is the name that v has in its parent, and old is set from
// a $schema before 2019-09 downwards, where enum is such a list too.
func uniqueSteps(v any, keyword string, old bool) (steps int64) {
	switch v := v.(type) {
	case []any:
		var n, sum int64
		unique := keyword == "required" || keyword == "type" || keyword == "enum" && old
		for _, item := range v {
			steps += uniqueSteps(item, "", old)
			if _, number := item.(json.Number); unique && !number && mayHoldNumber(item) {
				m := unlimited()
				weigh(m, item, 0, 0)
				n, sum = n+1, sum+m.steps
			}
		}
		steps += n * sum / 4
	case map[string]any:
		draft, _ := v["$schema"].(string)
		for name, value := range v {
			if _, list := value.([]any); list && strings.HasPrefix(keyword, "dependen") {
				name = "required"
			}
			steps += uniqueSteps(value, name, old || strings.Contains(draft, "draft-0"))
		}
	}
	return steps
}

// checkCounts rejects a document that would take seconds to compile. candidates is the result of
// [weigh].
func checkCounts(m *meter, document any, candidates int) *Error {
	c := &counter{places: map[string]bool{}}
	c.subschema("#", document)
	if len(c.places) > maxSubschemas {
		return reject(ReasonPaths, "the document has more than %d subschemas", maxSubschemas)
	}
	// The compiler may not expect a subschema where c does: the draft may lack the keyword, or the
	// pointer may start at an embedded resource.
	root, _ := document.(map[string]any)
	draft, _ := root["$schema"].(string)
	foreign, unexpected := map[string]bool{}, map[reference]bool{}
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
			"the document has more than %d references to locations where no keyword expects a subschema",
			maxForeignRefs)
	}
	// The compiler searches a list for each subschema, and another for its resource. For each
	// unexpected target it copies its tables, and checks the target against the meta-schema even if
	// that contains other targets.
	n, passes := int64(len(c.places)), int64(1)
	if len(unexpected) > 0 {
		n, passes = int64(candidates), 1+nesting(document, unexpected)
	}
	m.spend((passes-1)*m.steps + passes*(n*20e3+uniqueSteps(document, "", false)))
	m.spend(n*(n*6+resources*20) + int64(len(unexpected))*(n*100+resources*300))
	return nil
}

// knownIn reports whether a draft has all the keywords in a pointer that [counter] has found. It
// may mistake the name of a property for a keyword.
func knownIn(draft, pointer string) bool {
	var later []string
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
