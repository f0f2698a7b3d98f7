package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"narad/bench/compare"
	"narad/bench/report"
)

func (a *app) compareCommand() *cobra.Command {
	o := compare.Options{Progress: a.progress}
	var out string
	c := &cobra.Command{
		Use: "compare", Short: "Compare Narad with Redis, NATS, RabbitMQ and PostgreSQL", Args: cobra.NoArgs,
		Long: `Run the same workloads against Narad and against each of Redis, NATS JetStream, RabbitMQ and
PostgreSQL that is installed. Every system syncs a message to disk before confirming it, and is used
through its standard Go client, as its documentation recommends. Redis runs twice: plain, and with
concurrent calls pipelined. Both read all their streams in one call, so the workload topics also has
redis-per-stream, which is pipelined and reads each stream by itself. The systems take turns, each
run on a new server under --dir.

With --nodes 3, Narad and NATS run with one copy of each message. Narad, NATS and RabbitMQ also run
with three, as narad-replicated, nats-replicated and rabbitmq-replicated.

With --sweep, the command raises the rate of the workload fleet, or of paced or jobs, until each
system is past its knee: the highest rate with a p50 less than 5 ms above that at 100 per second. It
plots p50, p99 and CPU against the rate, and also reports the p50 a second after a burst. Unless
--rates lists others, the rates are 100, 250, and from 500 to 50,000 in steps of about a quarter.

Workloads, with 1 KiB messages unless noted:
` + compare.DescribeWorkloads() + `
The command looks for redis-server, nats-server, rabbitmq-server and postgres in PATH and where
Debian installs them. It does not touch servers that are already running.`,
		Example: `  narad-bench compare
  narad-bench compare --systems narad,redis --workloads produce --clients 16,64 --duration 3s
  narad-bench compare --systems narad --narad ./new --narad ./old
  narad-bench compare --systems narad,redis-pipelined --workloads restart --rounds 5
  narad-bench compare --sweep --systems narad,redis-pipelined --duration 2s
  sudo narad-bench compare --volume --workloads fleet
  narad-bench compare --nodes 3 --systems narad-replicated,nats-replicated`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			name := "compare"
			if o.Sweep {
				name = "sweep"
			}
			if err := a.adjustCompare(&o, cmd.Flags().Changed); err != nil {
				return err
			}
			if err := o.Validate(); err != nil {
				return err
			}
			if out != "" {
				if err := os.MkdirAll(out, 0o777); err != nil {
					return fmt.Errorf("--out: %w", err)
				}
				base := filepath.Join(out, name)
				a.markdown, a.svg, a.json = base+".md", base+".svg", cmp.Or(a.json, base+".json")
				a.progress("the results go to %s.md, .svg and .json", base)
			}
			// After an interrupt the command must not exit until Run has stopped its servers.
			ctx := cmd.Context()
			return a.report(context.WithoutCancel(ctx), "compare", func(dir string) ([]report.Section, error) {
				sections, err := compare.Run(ctx, dir, o)
				if ctx.Err() != nil {
					err = errStopped
				}
				return sections, err
			})
		},
	}
	f := c.Flags()
	f.StringSliceVar(&o.Systems, "systems", compare.Systems(), "systems to run; a ratio refers to the first that keeps as many copies")
	f.StringSliceVar(&o.Workloads, "workloads", compare.Workloads(), "workloads to run")
	f.IntSliceVar(&o.Clients, "clients", []int{1, 16, 64, 256}, "numbers of producers, in produce and flow")
	f.IntSliceVar(&o.Rates, "rates", []int{100, 500, 1000, 0},
		"messages per second, in paced and fleet; 0 is as fast as possible")
	f.BoolVar(&o.Sweep, "sweep", false, "raise the rate step by step, and report each system's knee")
	f.IntVar(&o.Queues, "queues", 100, "number of queues, in fleet and restart")
	f.IntVar(&o.Restart.Partitions, "restart-partitions", 3, "partitions of each queue, in restart")
	f.IntVar(&o.Restart.StoredMiB, "restart-mib", 16, "MiB stored in each partition before a restart")
	f.IntVar(&o.Restart.MessageKiB, "restart-message-kib", 32, "size of those stored messages")
	f.IntVar(&o.Restart.Rate, "restart-rate", 1000, "messages per second after a restart")
	f.BoolVar(&o.Restart.Cold, "restart-cold", true,
		"evict the server's files from the page cache before a restart")
	f.DurationVar(&o.Restart.GiveUpAfter, "restart-limit", 2*time.Minute,
		"how long to wait for a normal latency after a restart")
	f.DurationVar(&o.Duration, "duration", 4*time.Second, "measured time of each run")
	f.IntVar(&o.Rounds, "rounds", 3, "number of runs behind each median")
	f.IntVar(&o.Nodes, "nodes", 1, "number of servers, 1 or 3")
	f.StringArrayVar(&o.Narad, "narad", nil, buildsUsage)
	f.StringVar(&out, "out", "figures", `directory for the table and the plot; "" writes no files`)
	return c
}

// adjustCompare applies --sweep and --quick to the options whose flags are not given.
func (a *app) adjustCompare(o *compare.Options, given func(flag string) bool) error {
	if o.Sweep && given("clients") {
		return errors.New("--clients does not apply to --sweep, which varies the rate; use --rates")
	}
	if o.Sweep && !given("workloads") {
		o.Workloads = []string{"fleet"}
	}
	if o.Sweep && !given("rates") {
		o.Rates = compare.SweepRates()
		if a.quick {
			o.Rates = o.Rates[:3]
		}
	}
	if !a.quick {
		return nil
	}
	if !given("rounds") {
		o.Rounds = 1
	}
	if !given("duration") {
		o.Duration = compare.MinDuration
	}
	if !given("queues") {
		o.Queues = 4
	}
	if !given("restart-mib") {
		o.Restart.StoredMiB = 1
	}
	if !given("restart-limit") {
		o.Restart.GiveUpAfter = 2 * o.Duration
	}
	if !given("workloads") && o.Nodes == 1 && !o.Sweep {
		o.Workloads = append(o.Workloads, compare.Restart) // it is small enough now
	}
	return nil
}
