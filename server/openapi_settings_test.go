package server

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/metastore"
)

// schemaTypes has each unit's type in OpenAPI.
var schemaTypes = map[metastore.Unit]string{
	metastore.UnitCount:   "type: integer",
	metastore.UnitMillis:  "type: integer, format: int64",
	metastore.UnitBytes:   "type: integer, format: int64",
	metastore.UnitBool:    "type: boolean",
	metastore.UnitTopic:   "type: string",
	metastore.UnitText:    "type: string",
	metastore.UnitRate:    "type: string",
	metastore.UnitDelays:  "type: array, items: {type: integer, format: int64}",
	metastore.UnitWeights: "type: object, additionalProperties: {type: integer}",
}

// descriptionOf returns what the reference says about a setting.
func descriptionOf(s metastore.Setting) string {
	text := strings.ToUpper(s.Help[:1]) + s.Help[1:]
	if allowed := s.Allowed(); allowed != nil {
		text += ": " + allowed.String()
	}
	if s.Unit == metastore.UnitRate {
		text += ", or `none`"
	}
	if s.Default != 0 {
		text += fmt.Sprintf("; by default %d", s.Default)
	}
	if s.DefaultText != "" {
		text += "; by default `" + s.DefaultText + "`"
	}
	return strings.TrimSpace(text + ". " + s.More)
}

// It runs before the tests that generate pages from openapi.yaml, because of its file's name.
func TestReferencePageOfSettings(t *testing.T) {
	var want string
	for _, s := range metastore.Settings {
		want += fmt.Sprintf("        %s: {%s, description: %q}\n", s.Name, schemaTypes[s.Unit], descriptionOf(s))
	}
	text, err := os.ReadFile("openapi.yaml")
	require.NoError(t, err)
	_, got, _ := strings.Cut(string(text), "    TopicSettings:")
	_, got, _ = strings.Cut(got, "properties:\n")
	got, _, found := strings.Cut(got, "    NewTopic:")
	require.True(t, found)
	if *update {
		require.NoError(t, os.WriteFile("openapi.yaml", []byte(strings.Replace(string(text), got, want, 1)), 0o644))
		return
	}
	require.Equal(t, want, got, `openapi.yaml is stale: run "make reference"`)
}
