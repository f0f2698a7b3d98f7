package main

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"narad/internal/version"
	"narad/server/declare/flagtext"
)

// Size limits of the files that commands read whole.
const (
	maxScenarioBytes = 1 << 20
	maxRecordBytes   = 64 << 20 // a plan, a shard's result or a journal
)

// options are the flags of one command.
type options interface {
	register(*pflag.FlagSet)
	validate(*pflag.FlagSet) error // checks the parsed flags and derives the remaining fields
	run() (exitStatus int)
}

// execute runs a command line and returns the exit status.
func execute(args []string) (status int) {
	root := newRootCommand(&status)
	root.SetArgs(doubleDashes(root, args))
	if cmd, err := root.ExecuteC(); err != nil {
		return usageError(cmd.CommandPath(), err)
	}
	return status
}

// newRootCommand builds the command tree. The command that runs stores its exit status in status.
func newRootCommand(status *int) *cobra.Command {
	bind := func(o options, cmd *cobra.Command) *cobra.Command {
		o.register(cmd.Flags())
		cmd.Flags().SortFlags = false
		if cmd.Args == nil {
			cmd.Args = cobra.NoArgs
		}
		cmd.PreRunE = func(*cobra.Command, []string) error { return o.validate(cmd.Flags()) }
		cmd.Run = func(*cobra.Command, []string) { *status = o.run() }
		return cmd
	}
	root := bind(&flags{}, &cobra.Command{
		Use:   "narad-sim",
		Short: "Test Narad under deterministic simulation",
		Long: `Run real engines in a deterministic simulator that injects crashes, power
losses, stalls and disk faults, and check every invariant. The same seed always
produces the same run. Without flags, narad-sim runs the node profile over the
default seeds, and a sample of every other profile, on all cores.

To see a failure, plant a known bug with --mutant; "narad-sim mutants --list"
names them. This needs the go command and a checkout, which it leaves unchanged.

Every run ends with a verdict. The first seed of each kind of failure is explained,
and its story and its report are written to the directory --out.

Ctrl-C prints the results so far. The exit status is 0 without a violation, 1
after one (also with --mutant), 2 if the command could not run, and 130 if it was
interrupted before any violation.
Flags may be written with one dash or two: -seed 42 is --seed 42.

Profiles:` + profileHelp(),
		Example: `  narad-sim run scenario.txt               # ask your own question
  narad-sim --mutant ` + exampleMutant + ` --report failure.html
  narad-sim --profile cluster --seeds 10000 --resume FILE
  narad-sim --budget 1h --shard 3/16       # one machine's part; see "merge"
  narad-sim --allow design --diff HEAD     # is my change to the engine safe?
  narad-sim --twice                        # check determinism
  narad-sim --seed 42                      # replay a seed with its event log
  narad-sim --seed 42 --shrink -o min.json # minimize a failure
  narad-sim --plan min.json --explain      # show the events that led to it`,
		SilenceErrors: true,
		SilenceUsage:  true,
		Version:       version.String(),
	})
	root.SetUsageTemplate(strings.ReplaceAll(root.UsageTemplate(), ".FlagUsages ", ".FlagUsagesWrapped 100 "))
	root.SetVersionTemplate("narad-sim {{.Version}}\n")
	root.AddCommand(bind(&runFlags{}, runCommand()), pointsCommand())
	root.AddCommand(bind(&checkFlags{}, checkCommand()))
	root.AddCommand(bind(&mergeFlags{}, &cobra.Command{
		Use:   "merge DIR|FILE...",
		Short: "Combine the results of a sharded campaign",
		Long: `Read the JSON files that "narad-sim --shard k/n" wrote, group the failures, and
print the story of each group's first seed. Directories are searched recursively.
A missing or interrupted shard is a failure, but one that has used up its --budget
is not. Shards from different campaigns or builds are a usage error.`,
		Example: `  narad-sim merge shards
  narad-sim merge --junit report.xml --json report.json shards`,
		Args: cobra.MinimumNArgs(1),
	}))
	root.AddCommand(bind(&mutantFlags{}, &cobra.Command{
		Use:   "mutants",
		Short: "Inject known bugs and report which check catches each",
		Long: `Apply the patches in the mutant catalogue one at a time, run the simulator or
the tests that the patch names, and report which check catches the bug. A mutant
that survives is a failure. Run this inside the module; it needs the go command.`,
		Example: `  narad-sim mutants --list
  narad-sim mutants --only ack-by-offset
  narad-sim mutants --allow design # which bugs break more than the design?
  narad-sim mutants --part 0/4    # the first of four shards
  narad-sim mutants --refresh     # update the patches after a refactoring`,
	}), bind(&tortureFlags{}, &cobra.Command{
		Use:   "torture",
		Short: "Kill real servers under client load",
		Long: `Run the narad binary, as a single node or a cluster, while producers and
consumers use it over HTTP. Kill, pause and stop it repeatedly, then check the
clients' history for lost messages and other violations.`,
		Example: `  narad-sim torture --kills 20 --report torture.html
  narad-sim torture --nodes 3 --plan rolling`,
	}), bind(&crashFlags{}, crashCommand()), bind(&mutateFlags{}, mutateCommand()))
	flagtext.AdaptAll(root)
	return root
}

// doubleDashes translates the syntax of package flag, which reproduction commands and scripts use,
// to that of pflag: -seed becomes --seed, and --o becomes -o. Flag values are left alone.
func doubleDashes(root *cobra.Command, args []string) []string {
	args = append([]string{}, args...) // never nil, or cobra would read os.Args
	set := root.Flags()
	if len(args) > 0 {
		if strings.HasPrefix(args[0], cobra.ShellCompRequestCmd) {
			return args
		}
		named := func(c *cobra.Command) bool { return c.Name() == args[0] }
		if i := slices.IndexFunc(root.Commands(), named); i >= 0 {
			set = root.Commands()[i].Flags()
		}
	}
	for i := 0; i < len(args) && args[i] != "--"; i++ {
		arg, isFlag := strings.CutPrefix(args[i], "-")
		if !isFlag || arg == "" {
			continue
		}
		arg = strings.TrimPrefix(arg, "-")
		name, _, hasValue := strings.Cut(arg, "=")
		dashes, lookup := "--", set.Lookup
		if len(name) == 1 {
			dashes, lookup = "-", set.ShorthandLookup
		}
		args[i] = dashes + arg
		if f := lookup(name); f != nil && f.NoOptDefVal == "" && !hasValue {
			i++ // skip the value, which may start with a dash
		}
	}
	return args
}
