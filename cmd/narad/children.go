package main

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"narad/client"
	"narad/server/declare/terms"
)

// childCommands returns the commands that manage fan-out to child topics.
func (a *app) childCommands() []*cobra.Command {
	return []*cobra.Command{
		a.attachCommand(), a.detachCommand(), a.childrenCommand(), a.pauseCommand(), a.resumeCommand(),
		a.skipCommand(), a.waitCommand(),
	}
}

// changeLink makes a change to the link between two topics, and prints the response.
func (a *app) changeLink(parent, child string, change func(client.Link) (json.RawMessage, error)) error {
	c, err := a.client()
	if err != nil {
		return err
	}
	response, err := change(c.Link(parent, child))
	if err != nil {
		return err
	}
	return a.printJSON(response)
}

func (a *app) attachCommand() *cobra.Command {
	var delay time.Duration
	var remote, remoteTopic, from string
	var lanes int
	var dryRun, force bool
	cmd := &cobra.Command{
		Use:   "attach PARENT CHILD",
		Short: "Start copying a topic's messages to a child topic",
		Long: `Start copying the messages that are produced to a topic from now on to a child topic. A child
that has fewer copies than its parent needs --force.

A parent with --fanout-only keeps the messages that no child has got, such as those from before the
first attach. These commands pass them on. A child that lags also gets again what it lacks now.

  narad message export PARENT -o rest.jsonl &&
    narad message rm PARENT --all &&
    narad message import PARENT -f rest.jsonl --copy-to-children`,
		Args: args(2, 2, "a parent and a child"),
		RunE: a.withClient(func(cmd *cobra.Command, c *client.Client, names []string) error {
			f := cmd.Flags()
			o := client.AttachOptions{
				Delay:       delay,
				Remote:      remote,
				RemoteTopic: given(f, "remote-topic", remoteTopic),
				From:        given(f, "from", from),
				Lanes:       given(f, "lanes", lanes),
				DryRun:      given(f, "dry-run", dryRun),
				Force:       force,
			}
			response, err := c.Link(names[0], names[1]).Attach(cmd.Context(), o)
			if err != nil {
				return err
			}
			if !dryRun {
				a.adviseOnLinkOf(cmd.Context(), c, names[1])
			}
			return a.printJSON(response)
		}),
	}
	f := cmd.Flags()
	durationVar(f, &delay, "delay", 0, "delay before each message is copied")
	f.StringVar(&remote, "remote", "", "name of the remote cluster to copy to")
	f.StringVar(&remoteTopic, "remote-topic", "",
		"name of the topic on the remote (default: the parent's name)")
	f.StringVar(&from, "from", "attach", "first message to copy to a remote: attach (from now on), "+
		"unconsumed or earliest")
	f.IntVar(&lanes, "lanes", 1, "number of concurrent requests, 1 to 8")
	f.BoolVar(&dryRun, "dry-run", false, "with --remote, validate the request without attaching")
	f.BoolVar(&force, "force", false, "attach even if the child has fewer copies than the parent")
	return cmd
}

// adviseOnLink names the settings for the two ends of a new link, if one is to have no workers.
// It says nothing if the user may not read the parent.
func (a *app) adviseOnLink(parent, child client.Topic) {
	if parent.Name == "" || parent.FanoutOnly {
		return
	}
	advice := fmt.Sprintf("if %s will have no workers, set --fanout-only on it", parent.Name)
	switch isRemote := child.Partitions == 0; {
	case isRemote:
		advice += "; if the remote topic will have none, --expire"
	case child.Tracked && !child.Expire:
		advice += fmt.Sprintf("; if %s is only a spare copy, --expire", child.Name)
	}
	a.note("%s", advice)
}

// adviseOnLinkOf is adviseOnLink for a child that has been linked by now.
func (a *app) adviseOnLinkOf(ctx context.Context, c *client.Client, name string) {
	if child, _ := c.Topic(ctx, name); child.Parent != "" {
		parent, _ := c.Topic(ctx, child.Parent)
		a.adviseOnLink(parent, child)
	}
}

func (a *app) detachCommand() *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:   "detach PARENT CHILD",
		Short: "Stop copying messages to a child topic",
		Args:  args(2, 2, "a parent and a child"),
		RunE: a.withClient(func(cmd *cobra.Command, c *client.Client, names []string) error {
			detach := c.Detach
			if force {
				detach = c.ForceDetach
			}
			if err := detach(cmd.Context(), names[0], names[1]); err != nil {
				return err
			}
			return a.print("done\n")
		}),
	}
	cmd.Flags().BoolVar(&force, "force", false,
		"detach even if the child lacks some messages, which it then never gets")
	return cmd
}

func (a *app) childrenCommand() *cobra.Command {
	var asJSON, partitions bool
	cmd := &cobra.Command{
		Use:   "children TOPIC",
		Short: "List a topic's children",
		Args:  args(1, 1, "the name of one topic"),
		RunE: a.withClient(func(cmd *cobra.Command, c *client.Client, names []string) error {
			if asJSON || partitions {
				response, err := c.ChildrenJSON(cmd.Context(), names[0], partitions)
				if err != nil {
					return err
				}
				return a.printJSON(response)
			}
			k, err := c.Children(cmd.Context(), names[0])
			if err != nil {
				return err
			}
			return a.printChildren(k.Children)
		}),
	}
	jsonFlag(cmd, &asJSON)
	cmd.Flags().BoolVar(&partitions, "partitions", false,
		"include per-partition detail (implies --json)")
	return cmd
}

func (a *app) printChildren(children []client.Child) error {
	t := a.table("CHILD", "DELAY", "LAG", "DROPPED", "STATE")
	for _, child := range children {
		lag := fmt.Sprint(child.Lag)
		if !child.LagComplete {
			lag += " or more"
		}
		t.row(child.Name, millisText(child.DelayMs), lag, fmt.Sprint(child.Dropped), child.State)
	}
	return t.flush()
}

func (a *app) skipCommand() *cobra.Command {
	var at client.Position
	cmd := &cobra.Command{
		Use:   "skip PARENT CHILD",
		Short: "Skip the message that is blocking a remote child",
		Args:  args(2, 2, "a parent and a child"),
		RunE: func(cmd *cobra.Command, names []string) error {
			if !cmd.Flags().Changed("partition") || !cmd.Flags().Changed("offset") {
				return usagef("skip needs --partition and --offset")
			}
			return a.changeLink(names[0], names[1], func(l client.Link) (json.RawMessage, error) {
				return l.Skip(cmd.Context(), at)
			})
		},
	}
	cmd.Flags().IntVar(&at.Partition, "partition", 0, "partition of the message (required)")
	cmd.Flags().Int64Var(&at.Offset, "offset", 0, "offset of the message (required)")
	return cmd
}

// childWait is one run of the command "topic wait".
type childWait struct {
	parent, child             string
	lagZero, drained          bool
	stable, timeout, interval time.Duration
}

// transientStates are the child states that can clear without operator action.
var transientStates = []string{"", "running", "unknown", "throttled", "unavailable"}

func (a *app) waitCommand() *cobra.Command {
	var w childWait
	cmd := &cobra.Command{
		Use:   "wait PARENT CHILD",
		Short: "Wait until a child has caught up with its parent",
		Long: `Wait until a child topic has every message of its parent (--lag-zero), or until the parent's
consumers have acked all messages from before a remote child was attached (--source-drained).

Exit status:
  0  the child has caught up
  1  timed out, or the operation failed
  2  usage error, or the child is paused or blocked`,
		Args: args(2, 2, "a parent and a child"),
		RunE: func(cmd *cobra.Command, names []string) error {
			if w.lagZero == w.drained {
				return usagef("choose one of --lag-zero and --source-drained")
			}
			if w.interval < time.Millisecond || w.timeout < 0 || w.stable < 0 {
				return usagef("--interval must be at least 1ms; --timeout and --stable must " +
					"not be negative")
			}
			w.parent = names[0]
			w.child = names[1]
			c, err := a.client()
			if err != nil {
				return err
			}
			return w.run(cmd.Context(), c)
		},
	}
	f := cmd.Flags()
	f.BoolVar(&w.lagZero, "lag-zero", false, "wait until the child has every message of its parent")
	f.BoolVar(&w.drained, "source-drained", false,
		"wait until all messages that predate the attach are acked")
	durationVar(f, &w.stable, "stable", 0, "how long the condition must hold continuously")
	durationVar(f, &w.timeout, "timeout", 30*time.Minute, "give up after this long")
	durationVar(f, &w.interval, "interval", 2*time.Second, "polling interval")
	return cmd
}

// run polls until the condition has held for w.stable. It gives up early on a child that cannot
// catch up without an operator.
func (w childWait) run(ctx context.Context, c *client.Client) error {
	began := time.Now()
	var since time.Time // when the condition began to hold; zero while it does not
	for {
		s, err := c.Link(w.parent, w.child).Status(ctx)
		switch {
		case err != nil:
			return err
		case s.Paused:
			return exitError{fmt.Errorf("%s is paused", w.child), exitUsage}
		case s.BlockedAt != nil:
			return exitError{fmt.Errorf("%s is blocked at offset %d of partition %d: %s",
				w.child, s.BlockedAt.Offset, s.BlockedAt.Partition, s.State), exitUsage}
		case !slices.Contains(transientStates, s.State):
			return exitError{fmt.Errorf("%s needs operator action: %s", w.child, s.State), exitUsage}
		}

		now := time.Now()
		switch {
		case !w.reached(s):
			since = time.Time{}
		case since.IsZero():
			since = now
		}
		if !since.IsZero() && now.Sub(since) >= w.stable {
			return nil
		}
		if now.Sub(began) >= w.timeout {
			return fmt.Errorf("%s did not catch up within %s: it is %d messages behind",
				w.child, terms.Duration(w.timeout), s.Lag)
		}
		time.Sleep(w.interval)
	}
}

// reached reports whether the condition that the flags chose holds.
func (w childWait) reached(s client.LinkStatus) bool {
	if w.lagZero {
		return s.LagComplete && s.Lag == 0
	}
	return s.SourceDrained
}
