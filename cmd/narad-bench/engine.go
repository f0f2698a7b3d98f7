package main

import (
	"github.com/spf13/cobra"

	"narad/bench"
	"narad/bench/report"
)

func (a *app) engineCommand() *cobra.Command {
	return &cobra.Command{
		Use: "engine", Short: "Compare the figures in the specification with this machine",
		Args: cobra.NoArgs,
		Long: `Measure the figures in the specification and report which of them this machine reproduces.
This runs Go benchmarks, so it needs the source tree and the Go toolchain.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.report(cmd.Context(), "engine", func(dir string) ([]report.Section, error) {
				return bench.Claims(a.options(dir))
			})
		},
	}
}
