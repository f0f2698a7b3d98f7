package config

import (
	"flag"
	"strings"
	"testing"

	"narad/internal/docgen"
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
			page.WriteString("\n## " + section + "\n" + docgen.Header("key, variable", "default", "meaning"))
			previous = section
		}
		names := strings.ReplaceAll(docgen.Code(s.key, s.env), ", ", "<br>")
		// A bare * would start emphasis.
		allowed := strings.ReplaceAll(s.allowed, "*", `\*`)
		page.WriteString(docgen.Row(names, docgen.Code(s.initial), s.doc+"<br>Allowed: "+allowed+"."))
	}
	docgen.Check(t, "../../docs/reference/config.md", "internal/config/settings.go", page.String(), *update)
}
