package main

import (
	"errors"
	"time"

	"github.com/spf13/cobra"

	"narad/bench/load"
	"narad/bench/report"
)

func (a *app) retriesCommand() *cobra.Command {
	var server serverFlags
	var o load.RetriesOptions
	o.Progress = a.progress
	c := &cobra.Command{
		Use: "retries", Short: "Measure the cost of tracked topics and of delayed messages", Args: cobra.NoArgs,
		Long: `Compare the produce-consume-ack flow of a tracked topic with that of a plain one, embedded and over
HTTP. Then compare a server that holds many delayed messages with one that holds none: throughput,
memory, and the time from a restart to the first delivery.

The arms run alternately, and each ratio is the median over the rounds. The defaults take about six
minutes and 6 GB of disk.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.Rounds < 1 || o.Duration <= 0 || o.Delayed < 0 {
				return errors.New("--rounds and --duration must be positive, and --delayed must not be negative")
			}
			if a.quick {
				o.Rounds = 1
				o.Duration = 50 * time.Millisecond
				o.Delayed = min(o.Delayed, 20_000)
			}
			return a.report(cmd.Context(), "retries", func(dir string) (_ []report.Section, err error) {
				o.Dir, o.Args = dir, server.args
				if o.Narad, err = load.FindServer(server.narad, dir); err != nil {
					return nil, err
				}
				return load.Retries(o)
			})
		},
	}
	server.add(c)
	f := c.Flags()
	f.IntVar(&o.Rounds, "rounds", 5, "how often each arm runs")
	f.DurationVar(&o.Duration, "duration", 2*time.Second, "measurement time of one run")
	f.IntVar(&o.Delayed, "delayed", 10_000_000, "number of delayed messages; 0 skips that comparison")
	return c
}
