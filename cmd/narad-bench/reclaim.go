package main

import (
	"errors"

	"github.com/spf13/cobra"

	"narad/bench/load"
	"narad/bench/report"
)

func (a *app) reclaimCommand() *cobra.Command {
	var server serverFlags
	var sqs bool
	o := load.ReclaimOptions{Progress: a.progress}
	c := &cobra.Command{
		Use: "reclaim", Short: "Measure the disk use of a topic that deletes acked messages", Args: cobra.NoArgs,
		Long: `Send messages through an ordinary topic and through one with --delete-acked, with consumers that
keep up. Report the throughput, the largest size of the data directory, its size once idle, and
any lost messages.

The ordinary topic needs about 1.1 times --bytes of disk.

With --sqs, the messages go through an SQS queue on three nodes instead, while one in 300 waits for
an hour: with one copy and with three, and again with a node down.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.Bytes < 1 || o.Kills < 0 {
				return errors.New("--bytes must be positive, and --kills must not be negative")
			}
			if a.quick {
				o.Bytes = min(o.Bytes, 10e6)
			}
			return a.report(cmd.Context(), "reclaim", func(dir string) (_ []report.Section, err error) {
				o.Dir, o.Args = dir, server.args
				if o.Narad, err = load.FindServer(server.narad, dir); err != nil {
					return nil, err
				}
				if sqs {
					return load.ReclaimSQS(o)
				}
				return load.Reclaim(o)
			})
		},
	}
	server.add(c)
	f := c.Flags()
	f.Int64Var(&o.Bytes, "bytes", 5e9, "payload bytes to send through each topic")
	f.IntVar(&o.Kills, "kills", 0, "how often to kill the server under load")
	f.IntVar(&o.Spec.Size, "size", 1000, "payload size in bytes")
	f.IntVar(&o.Spec.Clients, "clients", 16, "connections; half of them produce")
	f.IntVar(&o.Spec.Batch, "batch", 100, "messages per request")
	f.BoolVar(&o.Spec.Tracked, "tracked", false, "use tracked topics")
	f.BoolVar(&sqs, "sqs", false, "use an SQS queue on three nodes, in which some jobs wait")
	for _, other := range []string{"kills", "batch", "tracked"} {
		c.MarkFlagsMutuallyExclusive("sqs", other)
	}
	return c
}
