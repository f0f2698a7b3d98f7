package config

import (
	"flag"
	"strings"
	"testing"

	"narad/internal/testutil/docgen"
)

var update = flag.Bool("update", false, "regenerate docs/reference/config.md")

func TestReferencePage(t *testing.T) {
	var page strings.Builder
	previous := ""
	for _, s := range settings {
		section, _, _ := strings.Cut(s.key, ".")
		if s.key == "" {
			section = "Secrets"
		}
		if section != previous {
			page.WriteString("\n## " + section + "\n" + docgen.Header("key, variable", "meaning"))
			previous = section
		}
		names := strings.ReplaceAll(docgen.Code(s.key, s.env), ", ", "<br>")
		meaning := s.doc + "<br>"
		if s.initial != "" {
			meaning += "Default: " + docgen.Code(s.initial) + ". "
		}
		meaning += "Allowed: " + strings.ReplaceAll(s.allowed, "*", `\*`) + "." // not emphasis
		page.WriteString(docgen.Row(names, meaning))
	}
	docgen.Check(t, "../../docs/reference/config.md", "server/config/settings.go", page.String(), *update)
}
