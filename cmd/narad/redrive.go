package main

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/spf13/cobra"

	"narad/client"
)

var errRedriveRefused = errors.New("a message is refused if it is no dead letter, if its topic is gone, " +
	"plain or a delay child, if you may not produce to that topic, or if it does not match the " +
	"schema of --to; refused messages stay where they are, and --to sends them to another topic")

func (a *app) redriveCommand() *cobra.Command {
	var to string
	var limit int
	cmd := &cobra.Command{
		Use:   "redrive TOPIC",
		Short: "Move dead letters back to the topics that they failed in",
		Long: `Move the messages of a dead-letter topic back to the topics that they failed in, or to --to. They
keep their ID, key, headers and payload, and their delivery count begins anew.

The command handles as many messages as were waiting at its start, so it ends even if they fail
again. It is safe to interrupt and to repeat. It exits with status 1 if a message was refused.`,
		Args: args(1, 1, "the name of one dead-letter topic"),
		RunE: func(cmd *cobra.Command, names []string) error {
			switch {
			case !cmd.Flags().Changed("max"):
				limit = math.MaxInt
			case limit < 1:
				return usagef("--max is %d, but must be at least 1", limit)
			}

			c, err := a.client()
			if err != nil {
				return err
			}
			ctx, stop := untilInterrupt(cmd.Context())
			defer stop()
			t, err := c.Topic(ctx, names[0])
			if err != nil {
				return err
			}

			sum, err := a.redrive(ctx, c, t, to, limit)
			printErr := a.print("moved %d, refused %d\n", sum.Moved, sum.Refused)
			if err == nil && sum.Refused > 0 {
				err = errRedriveRefused
			}
			return errors.Join(err, printErr)
		},
	}
	cmd.Flags().StringVar(&to, "to", "",
		"the topic that gets the messages (default: each one's source)")
	cmd.Flags().IntVar(&limit, "max", 0, "move at most this many messages (default: all)")
	return cmd
}

// redrive moves up to limit of t's waiting messages. A refused message goes to the back of its
// partition. To see each message only once, redrive therefore takes the partitions one by one, and
// stops in each after as many messages as were waiting there at the start.
func (a *app) redrive(
	ctx context.Context, c *client.Client, t client.Topic, to string, limit int,
) (sum client.RedriveResult, skipped error) {
	progress := newProgress(a.stderr)
	defer progress.clear()
	total := min(backlogOf(t).Waiting, int64(limit))
	for _, p := range t.PartitionStats {
		if p.Backlog == nil {
			err := fmt.Errorf("partition %d is unavailable; repeat the command later", p.Index)
			skipped = errors.Join(skipped, err)
		}
		left := int(backlogIn(p).Waiting)
		for left > 0 && sum.Moved < limit {
			if ctx.Err() != nil {
				return sum, errInterrupted
			}
			// An interrupt lets the request finish, so that the counts are true.
			o := client.RedriveOptions{
				To:        to,
				Partition: &p.Index,
				Max:       min(left, limit-sum.Moved, client.MaxRedrive),
			}
			r, err := c.Redrive(context.WithoutCancel(ctx), t.Name, o)
			if err != nil {
				return sum, err
			}
			if r == (client.RedriveResult{}) {
				break // another consumer has taken the rest
			}

			sum.Moved += r.Moved
			sum.Refused += r.Refused
			left -= r.Moved + r.Refused
			progress.set(min(int64(sum.Moved+sum.Refused), total), total)
		}
	}
	return sum, skipped
}
