package server

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v4"

	"narad/internal/testutil/docgen"
	"narad/server/broker"
)

var update = flag.Bool("update", false, "regenerate http.md and errors.md in docs/reference")

// apiFile is the part of openapi.yaml that the reference shows. It is decoded here, and not by the
// OpenAPI library, to keep the file's order: its descriptions refer to "the fields below".
type apiFile struct {
	Tags       []struct{ Name, Description string }
	Paths      ordered[ordered[yaml.Node]]
	Components struct {
		Parameters map[string]apiParameter
		Schemas    ordered[apiSchema]
	}
}

type apiOperation struct {
	Tags                 []string
	Summary, Description string
	Parameters           []apiParameter
	RequestBody          apiBody `yaml:"requestBody"`
	Responses            ordered[apiBody]
}

type apiParameter struct {
	Ref                   string `yaml:"$ref"`
	Name, In, Description string
	Schema                apiSchema
}

type apiBody struct {
	Description string
	Content     ordered[struct{ Schema apiSchema }]
}

type apiSchema struct {
	Ref                       string `yaml:"$ref"`
	Type, Description         string
	Enum, Required            []string
	Minimum, Maximum, Default string
	MaxItems                  string `yaml:"maxItems"`
	Properties                ordered[apiSchema]
	Items                     *apiSchema
	Values                    *apiSchema                            `yaml:"additionalProperties"`
	AllOf                     []apiSchema                           `yaml:"allOf"`
	OneOf                     []apiSchema                           `yaml:"oneOf"`
	Codes                     []struct{ Value, Description string } `yaml:"x-extensible-enum"`
}

// ordered is a YAML mapping in the order of its file.
type ordered[T any] []keyed[T]

type keyed[T any] struct {
	key   string
	value T
}

func (o *ordered[T]) UnmarshalYAML(node *yaml.Node) error {
	for pair := range slices.Chunk(node.Content, 2) {
		entry := keyed[T]{key: pair[0].Value}
		if err := pair[1].Decode(&entry.value); err != nil {
			return err
		}
		*o = append(*o, entry)
	}
	return nil
}

func readAPIFile(t *testing.T) *apiFile {
	f := new(apiFile)
	text, err := os.ReadFile("openapi.yaml") // newer than the embedded one, if it has been regenerated
	require.NoError(t, err)
	require.NoError(t, yaml.Unmarshal(text, f))
	return f
}

// schema returns a schema by its name or reference.
func (f *apiFile) schema(ref string) apiSchema {
	all := f.Components.Schemas
	return all[slices.IndexFunc(all, func(s keyed[apiSchema]) bool { return s.key == path.Base(ref) })].value
}

func (s apiSchema) isObject() bool { return s.Properties != nil || s.AllOf != nil }

// typeOf names a type, with a link if it is an object.
func (f *apiFile) typeOf(s apiSchema) string {
	name := path.Base(s.Ref)
	switch {
	case name == "Duration":
		return "duration"
	case name == "ErrorCode":
		return "[error code](errors.md)"
	case name == "Frames":
		return "[frames](#frames)"
	case s.Ref != "" && f.schema(name).isObject():
		return fmt.Sprintf("[%s](#%s-object)", name, strings.ToLower(name))
	case s.Ref != "":
		return f.typeOf(f.schema(name))
	case s.OneOf != nil:
		var types []string
		for _, one := range s.OneOf {
			types = append(types, f.typeOf(one))
		}
		return strings.Join(types, " or ")
	case s.Enum != nil:
		return docgen.Code(s.Enum...)
	case s.MaxItems != "":
		return "array of up to " + s.MaxItems + " " + f.typeOf(*s.Items)
	case s.Items != nil:
		return "array of " + f.typeOf(*s.Items)
	case s.Values != nil:
		return "map of " + f.typeOf(*s.Values)
	}
	text := cmp.Or(s.Type, "any JSON")
	if s.Maximum != "" {
		text += ", " + s.Minimum + " to " + s.Maximum
	}
	if s.Default != "" {
		text += ", default " + s.Default
	}
	return text
}

func (f *apiFile) bodyOf(b apiBody) string {
	var types []string
	for _, c := range b.Content {
		if c.key == "application/json" || c.value.Schema.Ref != "" {
			types = append(types, f.typeOf(c.value.Schema))
		} else {
			types = append(types, docgen.Code(c.key))
		}
	}
	return strings.Join(types, " or ")
}

func (f *apiFile) operation(route string, op apiOperation) string {
	text := fmt.Sprintf("\n#### %s\n\n    %s\n", op.Summary, route) + docgen.Paragraph(op.Description)
	rows := ""
	for _, p := range op.Parameters {
		if p.Ref != "" {
			p = f.Components.Parameters[path.Base(p.Ref)]
		}
		// The section "Basics" explains X-Narad-Client once for all routes.
		if p.In != "path" && p.Name != "X-Narad-Client" {
			rows += docgen.Row(p.In+" "+docgen.Code(p.Name), f.typeOf(p.Schema), p.Description)
		}
	}
	if body := op.RequestBody; body.Content != nil {
		rows += docgen.Row("body", f.bodyOf(body), body.Description)
	}
	for _, r := range op.Responses {
		if r.key != "default" {
			rows += docgen.Row("**"+r.key+"**", f.bodyOf(r.value), r.value.Description)
		}
	}
	return text + docgen.Header("part", "type", "meaning") + rows
}

// fields returns a row for each field of s, and of the objects that s defines inline.
func (f *apiFile) fields(prefix string, s apiSchema) (rows string) {
	for _, p := range s.Properties {
		name := docgen.Code(prefix + p.key)
		if slices.Contains(s.Required, p.key) {
			name = "**" + name + "**"
		}
		rows += docgen.Row(name, f.typeOf(p.value), p.value.Description)
		rows += f.fields(prefix+p.key+".", p.value)
	}
	return rows
}

func (f *apiFile) object(name string, s apiSchema) string {
	text, rows := "\n### "+name+" object\n"+docgen.Paragraph(s.Description), f.fields("", s)
	for _, part := range s.AllOf {
		if part.Ref != "" {
			text += "\nIt has the fields of " + f.typeOf(part) + ", and these:\n"
		}
		rows += f.fields("", part)
	}
	return text + docgen.Header("field", "type", "meaning") + rows
}

func TestReferencePageOfRoutes(t *testing.T) {
	f, byTag := readAPIFile(t), map[string]string{}
	for _, item := range f.Paths {
		for _, method := range item.value {
			if method.key == "parameters" { // those of the path
				continue
			}
			var op apiOperation
			require.NoError(t, method.value.Decode(&op))
			byTag[op.Tags[0]] += f.operation(strings.ToUpper(method.key)+" "+item.key, op)
		}
	}
	page := "## Routes\n\nAny route can also fail with an [Error](#error-object).\n"
	for _, tag := range f.Tags {
		page += "\n### Routes: " + tag.Name + "\n" + docgen.Paragraph(tag.Description) + byTag[tag.Name]
		delete(byTag, tag.Name)
	}
	require.Empty(t, byTag, "these tags are not declared")

	page += "\n## Objects\n\nFields in bold are required in a request, and always present in a response.\n"
	for _, s := range f.Components.Schemas {
		if s.value.isObject() {
			page += f.object(s.key, s.value)
		}
	}
	docgen.Check(t, "../docs/reference/http.md", "server/openapi.yaml", page, *update)
}

// The OpenAPI description explains every code. The page adds its status and its usual outcome.
func TestReferencePageOfErrors(t *testing.T) {
	meanings := map[broker.Code]string{}
	for _, c := range readAPIFile(t).schema("ErrorCode").Codes {
		meanings[broker.Code(c.Value)] = c.Description
	}
	codes := slices.Sorted(maps.Keys(statuses))
	require.Equal(t, codes, slices.Sorted(maps.Keys(meanings)), "ErrorCode in openapi.yaml must list all codes")
	slices.SortStableFunc(codes, func(a, b broker.Code) int { return statuses[a] - statuses[b] })

	var rejected, declined, failed string
	for _, code := range codes {
		row := docgen.Row(docgen.Code(string(code)), fmt.Sprint(statuses[code]), meanings[code])
		switch {
		case statuses[code] < 500:
			rejected += row
		case broker.Classify(&broker.Error{Code: code}).Outcome == broker.NoEffect:
			declined += row
		default:
			failed += row
		}
	}
	header := docgen.Header("code", "status", "meaning")
	page := "## The request is at fault\n\nThe outcome is normally `no_effect`.\n" + header + rejected +
		"\n## The node declines\n\nThe outcome is normally `no_effect`. " +
		"Except after a 501, retry later or at another node.\n" + header + declined +
		"\n## Something failed\n\nThe outcome is always `unknown`.\n" + header + failed
	docgen.Check(t, "../docs/reference/errors.md", "server/openapi.yaml", page, *update)
}
