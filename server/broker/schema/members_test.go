package schema

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"narad/internal/testutil/testsize"

	"github.com/stretchr/testify/require"
)

// TestMembersAgreeWithTheValidator compares this package's member checks with the validator's, on
// random schemas and instances for drafts 6 through 2020-12.
func TestMembersAgreeWithTheValidator(t *testing.T) {
	addresses := []string{
		"https://json-schema.org/draft/2020-12/schema", "https://json-schema.org/draft/2019-09/schema",
		"http://json-schema.org/draft-07/schema#", "http://json-schema.org/draft-06/schema#",
	}
	valid, invalid := 0, 0
	seeds := testsize.Pick(200, 700, 2000)
	for seed := range uint64(seeds) {
		gen := &generator{rand.New(rand.NewPCG(seed, 1))}
		document := gen.document()
		document["$schema"] = addresses[seed%4]
		if gen.chance(30) { // large enough for a hash table
			document["enum"] = append(someValues, 1.0, 10, 11)
		}
		text := encode(document)
		plain, refused := compile(unlimited(), "t", 1, text, true)
		if refused != nil {
			continue
		}
		ours, err := Compile("t", 1, text)
		require.NoError(t, err)
		for range 12 {
			instance := encode(gen.instanceOf(document, document, 4))
			v, refused := decode(instance, maxPayloadDepth, "message")
			require.Nil(t, refused)
			want := plain.root().Validate(v)
			got := ours.Validate(instance)
			require.Equal(t, want == nil, got == nil, "seed %d: %s\nfor %s\nthe validator: %v\nhere: %v", seed, text, instance, want, got)
			if got == nil {
				valid++
			} else {
				invalid++
			}
		}
	}
	t.Logf("%d valid, %d invalid", valid, invalid)
	require.Greater(t, valid, seeds/2)
	require.Greater(t, invalid, seeds/2)
}

// Guards must not change a verdict. They matter most where subschemas that are applied in place
// tell unevaluatedProperties and unevaluatedItems what they have evaluated.
func TestGuardsAgreeWithTheValidator(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	pick := func(from ...string) string { return from[r.IntN(len(from))] }
	var fill func(template string, depth int) string
	keyword := func(depth int) string {
		if depth == 0 || r.IntN(4) == 0 {
			return pick(`"properties":{"a":true}`, `"properties":{"b":{"$ref":"#/$defs/d"}}`, `"required":["a"]`,
				`"prefixItems":[true]`, `"contains":{"const":1}`, `"enum":[1,[1],{"a":1}]`, `"pattern":"^a"`,
				`"unevaluatedProperties":false`, `"unevaluatedItems":false`, `"items":{"$dynamicRef":"#d"}`)
		}
		return fill(pick(`"allOf":[?,?]`, `"anyOf":[?,?,?]`, `"oneOf":[?,?]`, `"not":?`, `"if":?,"then":?,"else":?`,
			`"dependentSchemas":{"a":?}`, `"unevaluatedProperties":?`, `"unevaluatedItems":?`, `"propertyNames":?`,
			`"$ref":"#/$defs/d"`), depth-1)
	}
	fill = func(template string, depth int) string {
		for range strings.Count(template, "?") {
			template = strings.Replace(template, "?", "{"+keyword(depth)+","+keyword(depth)+"}", 1)
		}
		return template
	}
	verdicts := map[bool]int{}
	for range testsize.Pick(100, 500, 3000) {
		document := []byte(`{"$defs":{"d":{"$dynamicAnchor":"d","oneOf":[{"const":1},{"required":["c"],` +
			`"properties":{"c":true}},false,false,false]}},` + keyword(3) + "," + keyword(0) + `}`)
		plain, refused := compile(unlimited(), "t", 1, document, false)
		require.Nil(t, refused)
		ours, err := Restore("t", 1, document)
		require.NoError(t, err)
		for _, message := range strings.Fields(`1 "a" "b" [] [1] [2,1] [1,2,3] {} {"a":1} {"a":1,"b":1} {"b":2} {"a":1,"c":1}`) {
			v, _ := decode([]byte(message), maxPayloadDepth, "message")
			want := plain.root().Validate(v) == nil
			require.Equal(t, want, ours.Validate([]byte(message)) == nil, "%s\nfor %s", document, message)
			verdicts[want]++
		}
	}
	require.Greater(t, min(verdicts[true], verdicts[false]), 100)
}

// BenchmarkValidate validates a 1 KiB message against a typical schema.
func BenchmarkValidate(b *testing.B) {
	document := `{"type":"object","required":["id","items"],"additionalProperties":false,"properties":{
		"id":{"type":"string","pattern":"^[0-9a-f]{8}$"},"at":{"type":"string","format":"date-time"},
		"items":{"type":"array","items":{"type":"object","required":["sku","n"],"properties":{"sku":{"type":"string","maxLength":20},"n":{"type":"integer","minimum":1}}}}}}`
	item := `{"sku":"0123456789","n":3},`
	message := []byte(`{"id":"0123abcd","at":"2026-10-07T12:00:00Z","items":[` + strings.Repeat(item, 37) + `{"sku":"x","n":1}]}`)
	run := func(name string, validate func() error) {
		b.Run(name, func(b *testing.B) {
			b.SetBytes(int64(len(message)))
			b.ReportAllocs()
			for b.Loop() {
				if err := validate(); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
	s := mustCompile(b, document)
	run("whole", func() error { return s.Validate(message) })
	v, _ := decode(message, maxPayloadDepth, "message")
	run("decoded", func() error { return s.entry.Validate([]any{new(Request).meter(b.Context(), len(message)), v}) })
	plain, _ := compile(unlimited(), "t", 1, []byte(document), true)
	run("validator", func() error { return plain.root().Validate(v) })
}

// BenchmarkCompile compiles a document with the maximum number of subschemas.
func BenchmarkCompile(b *testing.B) {
	document := []byte(manyProperties(maxSubschemas - 1))
	for b.Loop() {
		if _, err := Compile("t", 1, document); err != nil {
			b.Fatal(err)
		}
	}
}

func manyProperties(n int) string {
	var all []string
	for i := range n {
		all = append(all, fmt.Sprintf(`"p%d":true`, i))
	}
	return `{"properties":{` + strings.Join(all, ",") + `}}`
}

func TestCounts(t *testing.T) {
	foreign := func(n int) string {
		var places, references []string
		for i := range n {
			places = append(places, fmt.Sprintf(`"a%d":{}`, i))
			references = append(references, fmt.Sprintf(`"p%d":{"$ref":"#/components/a%d"}`, i, i))
		}
		return `{"components":{` + strings.Join(places, ",") + `},"properties":{` + strings.Join(references, ",") + `}}`
	}
	check := func(document string) Reason {
		v, err := decode([]byte(document), maxDocumentDepth, "document")
		require.Nil(t, err)
		if err := checkCounts(unlimited(), v, 0); err != nil {
			return reasonOf(t, err)
		}
		return ""
	}
	require.Empty(t, check(manyProperties(maxSubschemas-1)))
	require.Equal(t, ReasonPaths, check(manyProperties(maxSubschemas)))
	require.Empty(t, check(foreign(maxForeignRefs)))
	require.Equal(t, ReasonPaths, check(foreign(maxForeignRefs+1)))
	require.Empty(t, check(strings.ReplaceAll(foreign(maxForeignRefs+1), "components", "$defs")))
	mustCompile(t, foreign(maxForeignRefs))
	_, err := Compile("t", 1, []byte(manyProperties(maxSubschemas)))
	require.Equal(t, ReasonPaths, reasonOf(t, err))
}
