package main

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"
)

// Every command has examples, whose subcommands, flags and numbers of arguments are valid. Every
// duration flag takes days.
func TestExamples(t *testing.T) {
	var walk func(cmd *cobra.Command)
	walk = func(cmd *cobra.Command) {
		require.NotEmpty(t, cmd.Example, cmd.CommandPath())
		for line := range strings.Lines(cmd.Example) {
			if end := strings.IndexAny(line, "#<>"); end >= 0 {
				line = line[:end]
			}
			found, rest, err := new(app).root().Find(strings.Fields(line)[1:])
			require.NoError(t, err, line)
			require.NoError(t, found.ParseFlags(rest), line)
			require.NoError(t, found.ValidateArgs(found.Flags().Args()), line)
			if !cmd.HasSubCommands() {
				require.Equal(t, cmd.CommandPath(), found.CommandPath(), line)
			}
		}
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if f.Value.Type() == "duration" {
				require.NoError(t, f.Value.Set("1d"), "%s --%s", cmd.CommandPath(), f.Name)
			}
		})
		for _, sub := range cmd.Commands() {
			if sub.Name() != "help" && cmd.Name() != "completion" {
				walk(sub)
			}
		}
	}
	walk(new(app).root())
}

func TestHelpIsGrouped(t *testing.T) {
	require.Regexp(t, `(?s)\nMessages:\n.*  pub .*\nAdministration:\n.*  topic .*\nServer:\n  serve .*`+
		`\nOffline.*  inspect .*\nAdditional Commands:\n  completion [^\n]*\n  help [^\n]*\n  version [^\n]*\n\n.*\nExit status:`,
		narad("", "--help").stdout)
}

func TestHelpShowsConnectionFlagsWhereTheyApply(t *testing.T) {
	for _, path := range append([]string{"completion bash"}, unconnected...) {
		for _, line := range []string{path + " --help", "help " + path} {
			help := narad("", strings.Fields(line)...).stdout
			require.Contains(t, help, "Usage:\n  narad "+path)
			require.NotContains(t, help, "--password-stdin", line)
			require.NotContains(t, help, "Global Flags", line)
		}
	}
	for _, path := range []string{"", "pub", "server report", "cluster join", "ctx add", "salvage"} {
		require.Contains(t, narad("", strings.Fields(path+" --help")...).stdout, "--server string", path)
	}
}

func TestSynonymsAndDefaults(t *testing.T) {
	s := served(t)
	require.Equal(t, 0, narad("", s, "topic", "create", "orders", "--retention", "30d", "--backoff", "1m,1d").status)
	require.Contains(t, narad("", s, "topic", "list").stdout, " 30d ")
	require.Contains(t, narad("", s, "topic", "info", "orders").stdout, " 1m, 1d\n")
	require.Equal(t, 0, narad("", s, "topic", "delete", "orders", "-f").status)
	require.Contains(t, narad("", "topic", "add", "--help").stdout, "or forever (default: 7d)")
	require.NotContains(t, narad("", "topic", "edit", "--help").stdout, "(default")
}

func TestCompletion(t *testing.T) {
	s := served(t)
	for _, name := range []string{"orders", "other", "jobs"} {
		require.Equal(t, 0, narad("", s, "topic", "add", name).status)
	}
	complete := func(args ...string) string {
		r := narad("", append([]string{cobra.ShellCompRequestCmd}, args...)...)
		return strings.Join(strings.Fields(r.stdout), " ")
	}
	for line, want := range map[string]string{
		"sub o":                   "orders other :4",
		"topic purge ":            "jobs orders other :4",
		"topic attach orders j":   "jobs :4",
		"topic add x --parent or": "orders :4",
		"redrive jobs --to ot":    "other :4",
		"pub orders o":            ":4",
		"topic add o":             ":4",
	} {
		require.Equal(t, want, complete(append([]string{s}, strings.Split(line, " ")...)...), line)
	}
	denied := newRecorder(t, always(401, ""))
	require.Equal(t, ":4", complete("-s", denied.url, "sub", ""))
}
