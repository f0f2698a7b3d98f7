package schema

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// jobType returns a branch of a union. more has further properties, each after a comma.
func jobType(kind, more string) string {
	return `{"type":"object","required":["kind"],"properties":{"kind":{"type":"string","const":"` +
		kind + `"}` + more + `}}`
}

func oneOf(branches ...string) string { return `{"oneOf":[` + strings.Join(branches, ",") + `]}` }

func pydanticUnion(branches ...string) string {
	var defs, refs, mapping []string
	for i, b := range branches {
		defs = append(defs, fmt.Sprintf(`"T%d":%s`, i, b))
		refs = append(refs, fmt.Sprintf(`{"$ref":"#/$defs/T%d"}`, i))
		mapping = append(mapping, fmt.Sprintf(`"%d":"#/$defs/T%d"`, i, i))
	}
	return fmt.Sprintf(`{"$defs":{%s},"type":"object","required":["job"],"properties":{"job":`+
		`{"discriminator":{"propertyName":"kind","mapping":{%s}},"oneOf":[%s]}}}`,
		strings.Join(defs, ","), strings.Join(mapping, ","), strings.Join(refs, ","))
}

func TestDiscriminatedUnionCanGrow(t *testing.T) {
	edited := func(union func(...string) string, pairs ...string) func(...string) string {
		return func(b ...string) string { return strings.NewReplacer(pairs...).Replace(union(b...)) }
	}
	zod := edited(oneOf, `"required"`, `"additionalProperties":false,"required"`)
	a, b, c := jobType("a", ""), jobType("b", ""), jobType("c", "")
	wider := jobType("b", `,"n":{"type":"integer"}`)
	for name, union := range map[string]func(...string) string{
		"pydantic":  pydanticUnion,
		"enum":      edited(pydanticUnion, `"const":"a"`, `"enum":["a"]`, `"const":"b"`, `"enum":["b"]`),
		"zod":       zod,
		"zod anyOf": edited(zod, "oneOf", "anyOf"),
		"nested":    func(b ...string) string { return oneOf(jobType("z", ""), oneOf(b...)) },
	} {
		change := func(from, to string) error { return Compatible([]byte(from), []byte(to)) }
		require.NoError(t, change(union(a, b), union(c, a, b)), name)
		require.NoError(t, change(union(a, b), union(a, wider, c)), name)
		require.ErrorIs(t, change(union(a, b), union(a, c)), ErrIncompatible, name)
		require.ErrorIs(t, change(union(a, wider), union(a, b)), ErrIncompatible, name)
	}

	var many []string
	for i := range 150 {
		many = append(many, jobType(fmt.Sprint(i), ""))
	}
	require.NoError(t, Compatible([]byte(pydanticUnion(many[1:]...)), []byte(pydanticUnion(many...))))
}

func TestOneOfMustNotComeToMatchTwice(t *testing.T) {
	optional := strings.NewReplacer(`"required":["kind"],`, "").Replace
	untyped := strings.NewReplacer(`"type":"object",`, "").Replace
	a, b := jobType("a", ""), jobType("b", "")
	withN := func(kind string) string { return jobType("b", `,"n":{"type":"`+kind+`"}`) }
	for _, c := range []struct {
		name, older, newer string
		want               bool
	}{
		{"a constant twice", oneOf(a, b), oneOf(a, b, withN("null")), false},
		{"a branch for any object", oneOf(a), oneOf(a, `{"type":"object"}`), false},
		{"not only objects", untyped(oneOf(a)), untyped(oneOf(a, b)), false},
		{"an anyOf that overlaps", `{"anyOf":[` + a + `,` + a + `]}`, oneOf(a, a), false},
		{"an anyOf that does not", `{"anyOf":[` + a + `]}`, oneOf(a, b), true},
		{"defaults, a new branch", optional(oneOf(a)), optional(oneOf(a, b)), false},
		{"defaults, a new branch without", optional(oneOf(a)), oneOf(optional(a), b), true},
		{"defaults, a new field", optional(oneOf(a, b)), optional(oneOf(a, withN("null"))), true},
		{
			"defaults, a wider field",
			optional(oneOf(a, withN("integer"))), optional(oneOf(a, withN("number"))), false,
		},
	} {
		err := Compatible([]byte(c.older), []byte(c.newer))
		require.Equal(t, c.want, err == nil, "%s: %v", c.name, err)
	}
}
