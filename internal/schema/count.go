package schema

import "strconv"

// Limits that are checked before a document is compiled, because the time to compile it grows with
// the square of these numbers.
const (
	subschemasMax = 8192 // subschemas in a document
	// straysMax limits references to places where no keyword expects a subschema, such as
	// #/components/a.
	straysMax = 256
)

// checkCounts refuses a document that would take seconds to compile.
func checkCounts(document any) *Error {
	c := &counter{places: map[string]bool{}}
	c.subschema("#", document)
	if len(c.places) > subschemasMax {
		return refuse(ReasonPaths, "the document has more than %d subschemas", subschemasMax)
	}
	strays := map[string]bool{}
	references(document, func(target string) {
		if !c.places[target] {
			strays[target] = true
		}
	})
	if len(strays) > straysMax {
		return refuse(ReasonPaths,
			"the document has more than %d references to places where no keyword expects a subschema",
			straysMax)
	}
	return nil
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

// references calls visit for every $ref in a JSON value.
func references(v any, visit func(target string)) {
	switch v := v.(type) {
	case map[string]any:
		if target, ok := v["$ref"].(string); ok {
			visit(target)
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
