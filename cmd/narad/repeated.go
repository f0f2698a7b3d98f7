package main

import (
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// rejectRepeated runs before every command, with its whole command line. A flag that takes one
// value keeps the last, so "--id a --id b" would succeed without doing anything about a.
func rejectRepeated(cmd *cobra.Command, line []string) error {
	if cmd.DisableFlagParsing { // a shell's request for completions
		return nil
	}
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.AddFlagSet(cmd.Flags())
	given := map[string]string{}
	var repeated error
	// This only visits the flags. The line has been parsed already, so it has no error.
	_ = flags.ParseAll(line, func(f *pflag.Flag, value string) error {
		earlier, seen := given[f.Name]
		given[f.Name] = value
		_, isList := f.Value.(pflag.SliceValue)
		isSameSwitch := f.Value.Type() == "bool" && value == earlier
		if seen && !isList && !isSameSwitch && repeated == nil {
			repeated = usagef("--%s is given twice, but takes only one value", f.Name)
		}
		return nil
	})
	return repeated
}
