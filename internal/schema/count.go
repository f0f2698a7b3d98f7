package schema

import "strconv"

// Limits checked before compiling, because compile time is quadratic in these counts.
const (
	maxSubschemas = 8192 // subschemas in a document
	// maxForeignRefs limits references to locations where no keyword expects a subschema, such as
	// #/components/a.
	maxForeignRefs = 256
)

// checkCounts rejects a document that would take seconds to compile.
func checkCounts(document any) *Error {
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
