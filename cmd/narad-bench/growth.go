package main

import (
	"sync"

	"github.com/spf13/cobra"

	"narad/bench"
	"narad/bench/load"
	"narad/bench/report"
)

func (a *app) growthCommand() *cobra.Command {
	var big bool
	var only, narad string
	c := &cobra.Command{
		Use: "growth", Short: "Measure how costs grow with topics, partitions, consumers and messages",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.report(cmd.Context(), "growth", func(dir string) ([]report.Section, error) {
				o := a.options(dir)
				o.Big, o.Only = big, only
				// Locate the binary only if a part needs it.
				find := sync.OnceValues(func() (string, error) { return load.FindServer(narad, dir) })
				o.Server = func(data string) (*load.Server, error) {
					path, err := find()
					if err != nil {
						return nil, err
					}
					return load.StartNarad(path, data)
				}
				return bench.Growth(o)
			})
		},
	}
	c.Flags().BoolVar(&big, "big", false,
		"also measure with ten million messages; this needs 6 GiB and some minutes")
	c.Flags().StringVar(&only, "only", "",
		"run only one part: topics, partitions, disk, http, parked, backlog, ahead, memory, start "+
			"or children")
	c.Flags().StringVar(&narad, "narad", "", naradUsage)
	return c
}

func (a *app) engineCommand() *cobra.Command {
	return &cobra.Command{
		Use: "engine", Short: "Compare the figures in the specification with this machine",
		Args: cobra.NoArgs,
		Long: `Measure the figures in the specification and report which of them this machine reproduces. The command
runs Go benchmarks, so it needs the source code and the go command.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.report(cmd.Context(), "engine", func(dir string) ([]report.Section, error) {
				return bench.Claims(a.options(dir))
			})
		},
	}
}
