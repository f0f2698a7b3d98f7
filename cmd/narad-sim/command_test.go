package main

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"narad/internal/version"
)

// parseInto parses and validates a command line without running it.
func parseInto(o options, args []string) error {
	cmd := &cobra.Command{}
	o.register(cmd.Flags())
	if err := cmd.ParseFlags(doubleDashes(cmd, args)); err != nil {
		return err
	}
	if err := cobra.NoArgs(cmd, cmd.Flags().Args()); err != nil {
		return err
	}
	return o.validate(cmd.Flags())
}

func parse(args []string) (f flags, err error) {
	err = parseInto(&f, args)
	return f, err
}

func runTorture(args []string) int { return execute(append([]string{"torture"}, args...)) }

func TestDoubleDashes(t *testing.T) {
	for in, want := range map[string]string{
		"-seed 42":                    "--seed 42",
		"--seed 42":                   "--seed 42",
		"-seeds=10 -profile cluster":  "--seeds=10 --profile cluster",
		"-shrink -o x":                "--shrink -o x",
		"-o=x --o y":                  "-o=x -o y",
		"-o -seed -until -1s -quiet":  "-o -seed --until -1s --quiet",
		"-plan mutants -json":         "--plan mutants --json",
		"mutants -only -ack -list":    "mutants --only -ack --list",
		"crash -check -x":             "crash --check -x",
		"torture -disk -pauses=false": "torture --disk --pauses=false",
		"-h -help - -- -seed":         "-h --help - -- -seed",
		"__complete -se":              "__complete -se",
	} {
		got := doubleDashes(newRootCommand(new(int)), strings.Fields(in))
		require.Equal(t, want, strings.Join(got, " "))
	}
}

func TestExitStatus(t *testing.T) {
	for line, want := range map[string]int{
		"-h":                                   exitOK,
		"mutants -help":                        exitOK,
		"help torture":                         exitOK,
		"-seed 7 -quiet -profile sparse":       exitOK,
		"--seed=7 --quiet --profile=sparse":    exitOK,
		"mutants -list -only ack-by-offset":    exitOK,
		"-seeds=1 -first 7 -goals require":     exitFailed,
		"-seeds 0":                             exitUsage,
		"-only x":                              exitUsage,
		"-seed":                                exitUsage,
		"surplus":                              exitUsage,
		"mutants surplus":                      exitUsage,
		"mutants -only there-is-no-such-thing": exitUsage,
	} {
		require.Equal(t, want, execute(strings.Fields(line)), line)
	}
}

func TestVersionFlag(t *testing.T) {
	for _, arg := range []string{"--version", "-version"} {
		var out strings.Builder
		root := newRootCommand(new(int))
		root.SetOut(&out)
		root.SetArgs(doubleDashes(root, []string{arg}))
		require.NoError(t, root.Execute())
		require.Equal(t, "narad-sim "+version.String()+"\n", out.String())
	}
}
