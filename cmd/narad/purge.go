package main

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"narad/client"
)

func (a *app) topicPurgeCommand() *cobra.Command {
	var force bool
	var o client.PurgeOptions
	cmd := &cobra.Command{
		Use:   "purge TOPIC",
		Short: "Discard all of a topic's messages, and keep the topic",
		Long: `Discard all of a topic's messages, including leased and delayed ones. The topic keeps its settings,
schema and links, and gets a new ID. Its children and its dead-letter topic keep their messages.
The purge is refused if a child still lacks some of them, for example because it is paused.

You must own the topic or have the purge grant. With a node down, a purge can take 40 seconds.`,
		Args: args(1, 1, "the name of one topic"),
		RunE: a.withClient(func(cmd *cobra.Command, c *client.Client, names []string) error {
			question := fmt.Sprintf("Discard all messages of topic %s?", names[0])
			if err := a.confirmOr(force, question, "topic "+names[0]+" was not purged"); err != nil {
				return err
			}
			t, err := c.PurgeTopic(cmd.Context(), names[0], o)
			if err != nil {
				return withPurgeAdvice(err)
			}
			return a.print("purged topic %s\n", t.Name)
		}),
	}
	cmd.Flags().BoolVarP(&force, "force", "f", false, "skip the confirmation prompt")
	cmd.Flags().BoolVar(&o.Abandon, "abandon", false,
		"purge even if a child lacks some of the messages")
	return cmd
}

// withPurgeAdvice says how to find out whether a purge with an unknown outcome took effect.
func withPurgeAdvice(err error) error {
	if e, ok := errors.AsType[*client.Error](err); ok && !e.NotDone() {
		return fmt.Errorf("%w; the topic may have been purged, in which case it has a new id", err)
	}
	return err
}
