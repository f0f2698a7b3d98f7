package schema

import (
	"encoding/json"
	neturl "net/url"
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

// weigh charges for the memory that compiling v takes, apart from subschemas and patterns. It
// returns the number of values that a reference could turn into subschemas.
//
// The compiler stores several copies of each subschema's URL, and an error stores each token of its
// location, so a long name costs memory for everything below it. url is the length of v's URL.
func weigh(m *meter, v any, url, depth int64) (candidates int) {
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

// checkCounts rejects a document that would take seconds to compile. candidates is the result of
// [weigh].
func checkCounts(m *meter, document any, candidates int) *Error {
	c := &counter{places: map[string]bool{}}
	c.subschema("#", document)
	if len(c.places) > maxSubschemas {
		return reject(ReasonPaths, "the document has more than %d subschemas", maxSubschemas)
	}
	foreign := map[string]bool{}
	references(document, func(target string) {
		if !c.places[target] {
			foreign[target] = true
		}
	})
	if len(foreign) > maxForeignRefs {
		return reject(ReasonPaths,
			"the document has more than %d references to locations where no keyword expects a subschema",
			maxForeignRefs)
	}
	// The compiler searches a list for each subschema. It also checks the target of each foreign
	// reference against the meta-schema, even if that contains the targets of others.
	n := int64(len(c.places))
	if len(foreign) > 0 {
		n = int64(candidates)
		m.spend(int64(len(foreign))*n*100 + nestedObjects(document, foreign)*20e3)
	}
	m.spend(n*20e3 + n*n*6)
	return nil
}

// nestedObjects returns the total number of objects in the targets of references. It identifies a
// target by the last token of its pointer, because the rest depends on the enclosing $id.
func nestedObjects(document any, references map[string]bool) int64 {
	last := map[string]bool{}
	for target := range references {
		target, _ = neturl.PathUnescape(target)
		last[target[strings.LastIndexByte(target, '/')+1:]] = true
	}
	var count func(v any, targets int64) int64
	count = func(v any, targets int64) (n int64) {
		below := func(token string, v any) {
			if last[token] {
				n += count(v, targets+1)
			} else {
				n += count(v, targets)
			}
		}
		switch v := v.(type) {
		case []any:
			for i, item := range v {
				below(strconv.Itoa(i), item)
			}
		case map[string]any:
			n = targets
			for name, value := range v {
				below(escapeToken(name), value)
			}
		}
		return n
	}
	return count(document, 0)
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

// references calls visit for every reference in a JSON value.
func references(v any, visit func(target string)) {
	switch v := v.(type) {
	case map[string]any:
		for _, keyword := range []string{"$ref", "$dynamicRef", "$recursiveRef"} {
			if target, ok := v[keyword].(string); ok {
				visit(target)
			}
		}
		for _, value := range v {
			references(value, visit)
		}
	case []any:
		for _, value := range v {
			references(value, visit)
		}
	}
}
