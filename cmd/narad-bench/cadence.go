package main

import (
	"os"
	"os/exec"
	"time"

	"github.com/spf13/cobra"

	"narad/bench"
	"narad/bench/report"
)

func (a *app) cadenceCommand() *cobra.Command {
	return &cobra.Command{
		Use: "cadence", Short: "Measure the cost and crash window of persisting acks",
		Args: cobra.NoArgs,
		Long: `Measure the cost of persisting consumer state. The server writes changed state to the page
cache every tick T, and syncs it to disk every interval D.

The benchmark varies T, D, the number of partitions with acks, and the size and concurrency of
produces. It reports the time to persist an ack, the syncs and bytes written, and the effect on
produce latency. It then counts the acks lost in a process kill and in simulated power losses.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.report(cmd.Context(), "cadence", func(dir string) ([]report.Section, error) {
				return bench.Cadence(a.options(dir))
			})
		},
	}
}

// trafficCommand runs in the process that the cadence benchmark kills.
func (a *app) trafficCommand() *cobra.Command {
	var data string
	var interval time.Duration
	c := &cobra.Command{
		Use: "traffic", Hidden: true, Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error { return bench.Traffic(data, interval, a.stdout) },
	}
	c.Flags().StringVar(&data, "data-dir", "", "directory for the data")
	c.Flags().DurationVar(&interval, "interval", time.Second, "durability interval")
	c.MarkFlagRequired("data-dir")
	return c
}

func trafficProcess(dir string, interval time.Duration) *exec.Cmd {
	self, err := os.Executable()
	if err != nil {
		self = os.Args[0]
	}
	return exec.Command(self, "traffic", "--data-dir", dir, "--interval", interval.String())
}
