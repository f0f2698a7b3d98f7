package main

import (
	"time"

	"github.com/spf13/cobra"

	"narad/bench"
	"narad/bench/report"
)

func (a *app) cadenceCommand() *cobra.Command {
	var q bench.Question
	c := &cobra.Command{
		Use: "cadence", Short: "Choose how often to fsync acks, for your load and disk",
		Args: cobra.NoArgs,
		Long: `Choose storage.consumer_offset_commit_interval_ms, which is how often the server syncs acks to
disk. A shorter interval costs more fsyncs. A longer one lets a power loss undo more acks, whose
messages are then delivered again. No interval loses a message.

The command runs the engine under your load with each interval in turn, for several rounds, on the
disk of --dir. It shows how long an ack takes to reach the disk, beside the p99 of produces. It
recommends the shortest interval that keeps up and leaves the disk room to spare, and ends with its
config line, or with the reason why there is none. In a cluster, give one node's partitions and
rate. The guide is docs/guides/cadence.md.`,
		Example: `  narad-bench cadence --dir /var/lib/narad --partitions 200 --rate 3000
  narad-bench cadence --intervals 250ms,1s,10s --rate 0 --batch 100`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if a.quick && !cmd.Flags().Changed("duration") {
				q.Duration = 200 * time.Millisecond
			}
			if a.quick && !cmd.Flags().Changed("rounds") {
				q.Rounds = 1
			}
			if err := q.Validate(); err != nil {
				return err
			}
			return a.report(cmd.Context(), "cadence", func(dir string) ([]report.Section, error) {
				estimate := (q.Estimate() + time.Second).Truncate(time.Second)
				a.progress("measuring %v; this takes about %v", q, estimate)
				return bench.Choose(a.options(dir), q)
			})
		},
	}
	f := c.Flags()
	f.SortFlags = false
	const ms = time.Millisecond
	intervals := []time.Duration{100 * ms, 300 * ms, 1000 * ms, 3000 * ms}
	f.DurationSliceVar(&q.Intervals, "intervals", intervals, "commit `intervals` to compare")
	f.IntVar(&q.Partitions, "partitions", 64, "partitions that receive acks, over all topics")
	f.Float64Var(&q.Rate, "rate", 2000, "messages per second; 0 is as fast as possible")
	f.IntVar(&q.Batch, "batch", 1, "messages per request")
	f.IntVar(&q.Size, "size", 1024, "message size in bytes")
	f.DurationVar(&q.Duration, "duration", 3*time.Second, "minimum time of each measurement")
	f.IntVar(&q.Rounds, "rounds", bench.MinRounds, "how often to measure each interval")
	return c
}
