package schema

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp/syntax"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// drafts holds the allowed values of $schema, without a trailing #.
var drafts = map[string]bool{
	"https://json-schema.org/draft/2020-12/schema": true,
	"https://json-schema.org/draft/2019-09/schema": true,
	"http://json-schema.org/draft-07/schema":       true,
	"http://json-schema.org/draft-06/schema":       true,
	"http://json-schema.org/draft-04/schema":       true,
}

// Schema is a compiled document. It is safe for concurrent use.
type Schema struct {
	entry *jsonschema.Schema // see [instrument]
	bytes int64              // upper estimate of the memory it retains
	size  int64              // of the document
}

// Compile compiles version n of a topic's schema. The document must meet these conditions:
//
//   - It is an object or true, is at most 256 KiB, is nested at most 64 levels deep, and has no
//     number with an exponent beyond ±1000.
//   - It is a JSON Schema of draft 2020-12 (the default), 2019-09, 7, 6 or 4.
//   - All references stay inside the document.
//   - At most 64 validation paths apply a subschema to the same value, even with recursion, and a
//     chain of subschemas applied to the same value has at most 256 links.
//   - It has at most 8192 subschemas, and at most 256 references to locations where no keyword
//     expects a subschema.
//   - No subschema leads back to itself for the same value or through "not".
//   - Patterns use RE2 syntax and take at most 32 steps per byte to match.
//   - Compiling it stays within a budget of CPU and memory.
//
// Otherwise Compile returns an [*Error].
func Compile(topic string, n int, document []byte) (*Schema, error) {
	return compileSchema(documentMeter(context.Background()), topic, n, document, true)
}

// Restore compiles a stored document. An earlier release may have accepted it under weaker limits,
// so it ignores the cost limits. Messages are still validated within their budget.
func Restore(topic string, n int, document []byte) (*Schema, error) {
	return compileSchema(unlimited(), topic, n, document, false)
}

func compileSchema(m *meter, topic string, n int, document []byte, bounded bool) (*Schema, error) {
	c, err := compile(m, topic, n, document, bounded)
	if err != nil {
		return nil, err
	}
	return &Schema{entry: instrument(c.graph), bytes: c.bytes, size: int64(len(document))}, nil
}

// regexFormat checks only the syntax of a regular expression.
var regexFormat = jsonschema.Format{Name: "regex", Validate: func(v any) error {
	text, ok := v.(string)
	if !ok {
		return nil
	}
	_, err := syntax.Parse(text, syntax.Perl)
	return err
}}

// compiled is a document together with its compiled subschemas.
type compiled struct {
	document any // decoded JSON
	graph    *graph
	patterns *patterns
	bytes    int64 // upper estimate of the memory that the subschemas retain
}

func (c *compiled) root() *jsonschema.Schema { return c.graph.nodes[0] }

// compile checks and compiles a document. If bounded is false, it ignores the cost limits.
func compile(
	m *meter, topic string, n int, document []byte, bounded bool,
) (c *compiled, err *Error) {
	if stopped := m.run(func() { c, err = build(m, topic, n, document, bounded) }); stopped != nil {
		return nil, stopped
	}
	return c, err
}

// build is compile, but panics if the meter stops it.
func build(m *meter, topic string, n int, document []byte, bounded bool) (*compiled, *Error) {
	if len(document) > MaxDocumentBytes {
		return nil, reject(ReasonMalformed, "the document is larger than %d bytes", MaxDocumentBytes)
	}
	v, err := decode(document, maxDocumentDepth, "document")
	if err != nil {
		return nil, err
	}
	if err := checkShape(v); err != nil {
		return nil, err
	}

	address := addressOf(topic, n)
	candidates := weigh(m, v, int64(len(address)), 0)
	if bounded {
		if err := checkCounts(m, v, candidates); err != nil {
			return nil, err
		}
	}

	all := &patterns{meter: m, bounded: bounded, known: map[string]*pattern{}}
	root, err := compileWith(address, v, all)
	if err != nil {
		return nil, err
	}
	c := &compiled{document: v, graph: newGraph(root), patterns: all}
	// Subschemas that the root does not apply may be retained too, for example by an anchor.
	retained := max(len(c.graph.nodes), min(candidates, 2*maxSubschemas))
	c.bytes = m.held + schemaBytes*int64(retained)
	if err := c.checkNodes(address + "#"); err != nil {
		return nil, err
	}

	if bounded {
		m.held = 0 // the analysis has a memory budget of its own
		if err := checkBounds(m, c.graph); err != nil {
			return nil, err
		}
	}
	return c, nil
}

// addressOf returns the URL under which a document is compiled. It is never fetched.
func addressOf(topic string, n int) string { return fmt.Sprintf("narad://schema/%s/%d", topic, n) }

// checkShape rejects a document that is neither an object nor true, or has an unknown $schema.
func checkShape(v any) *Error {
	switch v := v.(type) {
	case bool:
		if !v {
			return reject(ReasonMalformed, "the document is false, so it would reject every message")
		}
		return nil
	case map[string]any:
		if id, ok := v["$schema"]; ok {
			return checkDraft(id)
		}
		return nil
	default:
		return reject(ReasonMalformed, "the document is neither an object nor true")
	}
}

func checkDraft(id any) *Error {
	if text, ok := id.(string); !ok || !drafts[strings.TrimSuffix(text, "#")] {
		return reject(ReasonMalformed,
			"$schema must be the URI of draft 2020-12, 2019-09, 07, 06 or 04")
	}
	return nil
}

// noLoader refuses to load anything from outside the document.
type noLoader struct{}

func (noLoader) Load(string) (any, error) {
	return nil, errors.New("a reference must stay inside the document")
}

// compileWith runs the validator's compiler and translates its errors.
func compileWith(address string, v any, all *patterns) (*jsonschema.Schema, *Error) {
	c := jsonschema.NewCompiler()
	c.DefaultDraft(jsonschema.Draft2020)
	c.AssertFormat()
	c.UseLoader(noLoader{})
	c.UseRegexpEngine(all.compile)
	if err := c.AddResource(address, v); err != nil {
		return nil, reject(ReasonMalformed, "%v", err)
	}
	root, err := c.Compile(address)
	if err == nil {
		return root, nil
	}

	var pattern *errPattern
	var invalid *jsonschema.SchemaValidationError
	var report *jsonschema.ValidationError
	switch {
	case errors.As(err, &pattern):
		return nil, reject(ReasonPattern, "%v", pattern)
	case errors.As(err, &invalid) && errors.As(invalid.Err, &report):
		// Because format is enforced, an expensive pattern can cause this kind of error as well.
		if hasExpensivePattern(report) {
			return nil, reject(ReasonPattern, "%s", render(report))
		}
		return nil, reject(ReasonMalformed, "the document is not a JSON Schema: %s", render(report))
	default:
		return nil, reject(ReasonMalformed, "the document is not a JSON Schema: %v", err)
	}
}

// checkNodes applies the checks that need both a subschema's compiled form and its source.
func (c *compiled) checkNodes(address string) *Error {
	dynamic := false // the document has a dynamic reference
	resources := 0   // subschemas below the root that have an ID
	for _, s := range c.graph.nodes {
		if !strings.HasPrefix(s.Location, address) {
			return reject(ReasonMalformed,
				"a reference must stay inside the document, but leads to %s", s.Location)
		}
		raw, ok := rawOf(c.document, s).(map[string]any)
		if !ok {
			continue
		}
		if id, ok := raw["$schema"]; ok {
			if err := checkDraft(id); err != nil {
				return err
			}
		}
		if s.ID != "" && s != c.root() {
			resources++
		}
		dynamic = dynamic || s.DynamicRef != nil || s.RecursiveRef != nil
		if err := checkIntegers(s, raw); err != nil {
			return err
		}
	}

	// With several resources, the target of a dynamic reference would depend on the path to it, and
	// could not be analysed or priced in advance.
	if dynamic && resources > 0 {
		return reject(ReasonMalformed,
			"$dynamicRef and $recursiveRef are not supported together with embedded $id")
	}
	return nil
}

var integerKeywords = []string{
	"minLength", "maxLength", "minItems", "maxItems", "minProperties", "maxProperties",
	"minContains", "maxContains",
}

// checkIntegers rejects numbers that the validator would silently convert to a different integer.
func checkIntegers(s *jsonschema.Schema, raw map[string]any) *Error {
	for _, keyword := range integerKeywords {
		if n, ok := raw[keyword].(json.Number); ok {
			if r := numberOf(n); !r.IsInt() || !r.Num().IsInt64() {
				return reject(ReasonMalformed, "%s at %s is not a 64-bit integer",
					keyword, locationOf(s))
			}
		}
	}
	return nil
}

// Validate checks a message, which must be exactly one JSON text in UTF-8, nested at most 256
// levels deep. It stops with [ReasonBudget] once it exceeds a budget that depends only on the
// message's size. Errors have type [*Error]. Validate does not limit concurrency; see [Checker].
func (s *Schema) Validate(payload []byte) error {
	return s.validate(new(Request).meter(context.Background(), len(payload)), payload)
}

// validate is Validate within the budget of m.
func (s *Schema) validate(m *meter, payload []byte) error {
	v, err := decode(payload, maxPayloadDepth, "message")
	if err != nil {
		return err
	}

	var verdict error
	stopped := m.run(func() {
		verdict = s.entry.Validate([]any{m, v}) // see [entry]
		if verdict != nil {
			m.spend(40 * s.size) // the report may format most of the document before it is cut
		}
	})
	if stopped != nil {
		return stopped
	}

	var invalid *jsonschema.ValidationError
	switch {
	case verdict == nil:
		return nil
	case errors.As(verdict, &invalid):
		return report(invalid)
	default:
		return reject(ReasonInvalid, "%v", verdict)
	}
}

// Compact removes insignificant whitespace from a document. Documents are stored in this form.
func Compact(document []byte) ([]byte, error) {
	var b bytes.Buffer
	if err := json.Compact(&b, document); err != nil {
		return nil, reject(ReasonMalformed, "the document is not JSON: %v", err)
	}
	return b.Bytes(), nil
}
