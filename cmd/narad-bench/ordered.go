package main

import (
	"errors"
	"time"

	"github.com/spf13/cobra"

	"narad/bench/load"
	"narad/bench/report"
)

func (a *app) orderedCommand() *cobra.Command {
	var server serverFlags
	var keys int
	o := load.CompareOptions{Progress: a.progress}
	c := &cobra.Command{
		Use: "ordered", Short: "Measure the cost of ordered topics", Args: cobra.NoArgs,
		Long: `Compare the produce-consume-ack flow of an ordered topic with that of a tracked one, with 64 HTTP
clients and the same keys. The arms run alternately, and each ratio is the median over the rounds.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.Rounds < 1 || o.Duration <= 0 || keys < 1 {
				return errors.New("--rounds, --duration and --keys must be positive")
			}
			if a.quick {
				o.Rounds, o.Duration = 1, 50*time.Millisecond
			}
			return a.report(cmd.Context(), "ordered", func(dir string) (_ []report.Section, err error) {
				o.Dir, o.Args = dir, server.args
				if o.Narad, err = load.FindServer(server.narad, dir); err != nil {
					return nil, err
				}
				return load.Ordered(o, keys)
			})
		},
	}
	server.add(c)
	f := c.Flags()
	f.IntVar(&o.Rounds, "rounds", 5, "how often each arm runs")
	f.DurationVar(&o.Duration, "duration", 3*time.Second, "measurement time of one run")
	f.IntVar(&keys, "keys", 1000, "number of keys")
	return c
}
