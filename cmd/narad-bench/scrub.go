package main

import (
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"narad/bench/load"
	"narad/bench/report"
)

// What a scrub may cost.
const (
	maxScrubSlowdown = 0.05
	maxScrubMemory   = 16 << 20
)

func (a *app) scrubCommand() *cobra.Command {
	var narad string
	o := load.ScrubOptions{
		Load: load.Spec{Mode: load.Full, Duration: 4 * time.Second}, IdleBytes: 128 << 20, Progress: a.progress,
	}
	c := &cobra.Command{
		Use: "scrub", Short: "Measure what a background scrub costs", Args: cobra.NoArgs,
		Long: `Measure what a background scrub costs a server, at its default rate. The command scrubs an idle
topic once, and then runs the full load of "narad-bench load" in pairs, with and without a scrub.

It fails if the scrub costs the median pair more than 5% of its rate, needs more than 16 MiB, or
opens an idle partition. It takes about three minutes, and needs Linux.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.Pairs < 1 {
				return errors.New("--pairs must be at least 1")
			}
			if a.quick {
				o.Load.Duration, o.IdleBytes = 200*time.Millisecond, 16<<20
			}
			if a.quick && !cmd.Flags().Changed("pairs") {
				o.Pairs = 1
			}
			return a.report(cmd.Context(), "scrub", func(dir string) (_ []report.Section, err error) {
				if o.Narad, err = load.FindServer(narad, dir); err != nil {
					return nil, err
				}
				o.Dir = filepath.Join(dir, "data")
				cost, err := load.MeasureScrub(o)
				if err != nil {
					return nil, err
				}
				return a.judgeScrub(cost)
			})
		},
	}
	c.Flags().StringVar(&narad, "narad", "", naradUsage)
	c.Flags().IntVar(&o.Pairs, "pairs", 12, "number of pairs of runs")
	c.Flags().IntVar(&o.Load.Batch, "batch", 1, "messages per request")
	return c
}

func (a *app) judgeScrub(c load.ScrubCost) ([]report.Section, error) {
	s := report.Section{Title: "Scrub", Data: c}
	s.Table.Columns = []string{"cost", "measured", "limit"}
	s.Table.Add("share of the load's rate", fmt.Sprintf("%.1f%%", 100*c.Slowdown()), "5%")
	s.Table.Add("memory", report.Bytes(float64(c.MemoryBytes)), report.Bytes(maxScrubMemory))
	s.Table.Add("idle partitions opened", c.Opened, 0)
	s.Notes = []string{fmt.Sprintf("A pass read %s in %.1f s.", report.Bytes(float64(c.ReadBytes)), c.Seconds)}

	var err error
	tooSlow := c.Slowdown() > maxScrubSlowdown && !a.quick
	if tooSlow || c.MemoryBytes > maxScrubMemory || c.Opened > 0 {
		err = errors.New("the scrub costs more than it may")
	}
	return []report.Section{s}, err
}
