package main

import (
	"flag"
	"fmt"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"narad/internal/testutil/docgen"
)

var update = flag.Bool("update", false, "update the reference in docs/reference/cli.md")

// The reference lists every command and flag with its help text.
func TestReferencePage(t *testing.T) {
	docgen.Check(t, "../../docs/reference/cli.md", "the help in cmd/narad", referenceOf(new(app).root()), *update)
}

func referenceOf(root *cobra.Command) string {
	var b strings.Builder
	b.WriteString("## Reference\n\nFlags of every command that sends requests:\n")
	writeFlags(&b, root.PersistentFlags())
	var walk func(cmd *cobra.Command)
	walk = func(cmd *cobra.Command) {
		for _, c := range cmd.Commands() {
			if c.Name() == "help" || c.Name() == "completion" {
				continue
			}
			if c.HasSubCommands() && !c.HasLocalFlags() {
				walk(c)
				continue
			}
			fmt.Fprintf(&b, "\n### %s\n\n%s.\n", c.CommandPath()+strings.TrimPrefix(c.Use, c.Name()), c.Short)
			fmt.Fprintf(&b, "\n  %s\n", strings.ReplaceAll(c.Example, "\n", "\n  "))
			writeFlags(&b, c.LocalFlags())
			walk(c)
		}
	}
	walk(root)
	return b.String()
}

func writeFlags(b *strings.Builder, flags *pflag.FlagSet) {
	first := true
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Name == "help" || f.Hidden {
			return
		}
		if first {
			b.WriteString(docgen.Header("flag", "default", "meaning"))
			first = false
		}
		name := "`--" + f.Name + "`"
		if f.Shorthand != "" {
			name = "`-" + f.Shorthand + "`, " + name
		}
		initial := f.DefValue
		if initial == "[]" || initial == "false" || initial == "0" || initial == "0s" {
			initial = ""
		}
		if initial != "" {
			initial = "`" + initial + "`"
		}
		usage := f.Usage
		if rest, value, ok := strings.Cut(usage, " (default: "); ok { // see showDefault
			usage, initial = rest, strings.TrimSuffix(value, ")")
		}
		b.WriteString(docgen.Row(name, initial, usage))
	})
}
