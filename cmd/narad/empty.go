package main

import (
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// mayBeEmpty lists the flags for which "" means none, by command. The key "" is for all commands.
var mayBeEmpty = map[string][]string{
	"":                  {"cacert", "backoff", "dead-letter", "sqs-addr", "pprof-addr", "metrics-addr", "topic-file"},
	"narad pub":         {"key"},
	"narad topic pause": {"reason"},
}

// rejectEmpty runs before every command. An unset shell variable leaves an empty flag or argument,
// and taking that for one that was not given would select another server, directory or topic, or
// all of them.
func rejectEmpty(cmd *cobra.Command, args []string) (err error) {
	if cmd.Name() == cobra.ShellCompRequestCmd { // its last argument is the word so far
		return nil
	}
	allowed := slices.Concat(mayBeEmpty[""], mayBeEmpty[cmd.CommandPath()])
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if isEmpty(f) && !slices.Contains(allowed, f.Name) {
			err = usagef("--%s must not be empty", f.Name)
		}
	})
	if err == nil && slices.Contains(namesIn(cmd, args), "") {
		err = usagef("an argument of %s is empty", cmd.CommandPath())
	}
	return err
}

func isEmpty(f *pflag.Flag) bool {
	if list, ok := f.Value.(pflag.SliceValue); ok {
		return len(list.GetSlice()) == 0 || slices.Contains(list.GetSlice(), "")
	}
	return f.Value.String() == ""
}

// namesIn returns the arguments that name something, without a payload or a job's command line.
func namesIn(cmd *cobra.Command, args []string) []string {
	switch path := cmd.CommandPath(); {
	case path == "narad pub":
		return args[:1]
	case path == "narad work" && cmd.ArgsLenAtDash() >= 0:
		return args[:cmd.ArgsLenAtDash()]
	}
	return args
}
