package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"

	"github.com/spf13/cobra"

	"narad/bench/load"
	"narad/bench/report"
	"narad/bench/width"
)

func (a *app) widthCommand() *cobra.Command {
	var only string
	o := width.Options{Progress: a.progress}
	c := &cobra.Command{
		Use: "width", Short: "Measure how the cost of each feature grows", Args: cobra.NoArgs,
		Long: `Run each feature through each interface that has it, at a usual size and at ten times that. The
table has the CPU, I/O and memory per unit of work, sorted by growth, and marks growth above 1.5.

It fails if a case has not done its work. A round takes about three minutes, and needs Linux.`,
		Example: `  narad-bench width
  narad-bench width --only 'topics: (list|change)' --rounds 5
  narad-bench width --narad ./new --narad ./old --seed 7`,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if o.Rounds < 1 {
				return errors.New("--rounds must be at least 1")
			}
			if o.Only, err = regexp.Compile(only); err != nil {
				return fmt.Errorf("--only: %w", err)
			}
			if !cmd.Flags().Changed("seed") {
				o.Seed = uint64(rand.Uint32())
			}
			return a.report(cmd.Context(), "width", func(dir string) ([]report.Section, error) {
				if len(o.Narad) == 0 {
					path, err := load.FindServer("", dir)
					if err != nil {
						return nil, err
					}
					o.Narad = []string{path}
				}
				o.Dir, o.Quick = dir, a.quick
				return width.Run(cmd.Context(), o)
			})
		},
	}
	f := c.Flags()
	f.StringArrayVar(&o.Narad, "narad", nil, buildsUsage)
	f.StringVar(&only, "only", "", "run only the rows whose names match this regular expression")
	f.IntVar(&o.Rounds, "rounds", 1, "number of rounds, of which the table shows the medians")
	f.Uint64Var(&o.Seed, "seed", 0, "seed of the inputs; default: a fresh one")
	return c
}
