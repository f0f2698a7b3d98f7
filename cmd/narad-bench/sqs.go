package main

import (
	"errors"
	"time"

	"github.com/spf13/cobra"

	"narad/bench/load"
	"narad/bench/report"
)

func (a *app) sqsCommand() *cobra.Command {
	var server serverFlags
	var o load.SQSOptions
	o.Progress = a.progress
	c := &cobra.Command{
		Use: "sqs", Short: "Measure the cost of the SQS front and of idle queues", Args: cobra.NoArgs,
		Long: `Send, receive and delete batches of ten through the SQS front, and the same batches through the
native API on a tracked topic. Then compare the CPU usage of a server that has many idle queues with
that of one that has none.

The arms run alternately, and each ratio is the median over the rounds. The defaults take about eight
minutes.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.Rounds < 1 || o.Clients < 1 || o.Duration <= 0 || o.Idle <= 0 || o.Queues < 0 {
				return errors.New("--rounds, --clients, --duration and --idle must be positive, " +
					"and --queues must not be negative")
			}
			o.Settle = time.Minute
			if a.quick {
				o.Settle = 0
				o.Rounds = 1
				o.Duration, o.Idle = 50*time.Millisecond, 50*time.Millisecond
				o.Queues = min(o.Queues, 5)
			}
			return a.report(cmd.Context(), "sqs", func(dir string) (_ []report.Section, err error) {
				o.Dir, o.Args = dir, server.args
				if o.Narad, err = load.FindServer(server.narad, dir); err != nil {
					return nil, err
				}
				return load.SQS(o)
			})
		},
	}
	server.add(c)
	f := c.Flags()
	f.IntVar(&o.Rounds, "rounds", 3, "how often each arm runs")
	f.DurationVar(&o.Duration, "duration", 3*time.Second, "measurement time of one run")
	f.IntVar(&o.Clients, "clients", 64, "number of concurrent clients")
	f.IntVar(&o.Queues, "queues", 1000, "number of idle queues; 0 skips that comparison")
	f.DurationVar(&o.Idle, "idle", 10*time.Second, "how long an idle server is watched")
	return c
}
