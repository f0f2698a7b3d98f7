package config

import (
	"fmt"
	"strings"
)

// Table returns the documentation of all keys as a Markdown table.
func Table() string {
	var b strings.Builder
	b.WriteString("| key | variable | default | allowed | meaning |\n|---|---|---|---|---|\n")
	for _, s := range settings {
		fmt.Fprintf(&b, "| %s | %s | %s | %s | %s |\n",
			code(s.key), code(s.env), code(s.initial), strings.ReplaceAll(s.allowed, "|", "\\|"), s.doc)
	}
	return b.String()
}

func code(s string) string {
	if s == "" {
		return ""
	}
	return "`" + s + "`"
}
