package main

import (
	"context"
	"encoding/json"

	"narad/client"

	"github.com/spf13/cobra"
)

func (a *app) pauseCommand() *cobra.Command {
	var reason string
	cmd := &cobra.Command{
		Use:   "pause TOPIC [CHILD]",
		Short: "Pause a topic's deliveries, or copying to its child",
		Long: `Stop delivering a topic's messages. Produces and acks still work, and consumers wait. If a node does
not confirm the pause, the command names it and fails; that node may still deliver until it reaches
the others.

With CHILD, pause only the copying from TOPIC to that child.`,
		Args: args(1, 2, "a topic, or a parent and a child"),
		RunE: func(cmd *cobra.Command, names []string) error {
			if len(names) == 2 {
				return a.changeLink(names[0], names[1], func(l client.Link) (json.RawMessage, error) {
					return l.Pause(cmd.Context(), reason)
				})
			}
			if cmd.Flags().Changed("reason") {
				return usagef("--reason needs a parent and a child")
			}
			return a.pauseTopic(cmd.Context(), names[0])
		},
	}
	cmd.Flags().StringVar(&reason, "reason", "", "with CHILD: reason to show to other operators")
	return cmd
}

func (a *app) pauseTopic(ctx context.Context, name string) error {
	c, err := a.client()
	if err != nil {
		return err
	}
	t, err := c.PauseTopic(ctx, name)
	if err != nil {
		return err
	}
	if t.Expires() {
		a.note("retention still removes messages that are older than %s", millisText(t.RetentionMs))
	}
	return a.print("paused topic %s\n", t.Name)
}

func (a *app) resumeCommand() *cobra.Command {
	var accept bool
	cmd := &cobra.Command{
		Use:   "resume TOPIC [CHILD]",
		Short: "Resume a topic's deliveries, or copying to its child",
		Args:  args(1, 2, "a topic, or a parent and a child"),
		RunE: func(cmd *cobra.Command, names []string) error {
			if len(names) == 2 {
				return a.changeLink(names[0], names[1], func(l client.Link) (json.RawMessage, error) {
					return l.Resume(cmd.Context(), accept)
				})
			}
			if accept {
				return usagef("--accept-target needs a parent and a child")
			}
			return a.resumeTopic(cmd.Context(), names[0])
		},
	}
	cmd.Flags().BoolVar(&accept, "accept-target", false,
		"with CHILD: resume even if the remote topic was recreated")
	return cmd
}

func (a *app) resumeTopic(ctx context.Context, name string) error {
	c, err := a.client()
	if err != nil {
		return err
	}
	t, err := c.ResumeTopic(ctx, name)
	if err != nil {
		return err
	}
	return a.print("resumed topic %s\n", t.Name)
}
