package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/spf13/cobra"

	"narad/client"
)

// messageAction is a command that changes the messages that it is given.
type messageAction struct {
	name, short, long string
	ask, done         string // the verb in the question and in the result
	unblocks          bool   // it lets the next message of a key run
	apply             func(*client.Client, context.Context, string, []string, client.ActionOptions) []error
}

var messageActions = []messageAction{
	{
		name: "run", ask: "Run", done: "made due", apply: (*client.Client).RunMessages,
		short: "Deliver messages now",
		long: `End the delay or pause of messages, and put them first in their partitions. A message cannot pass
an earlier one of its key. The topic must be tracked, and you must own it or have the purge grant.`,
	},
	{
		name: "rm", ask: "Delete", done: "deleted", apply: (*client.Client).DeleteMessages,
		short: "Delete messages", unblocks: true,
		long: `Delete messages. Once that is confirmed, no crash or failover brings them back. You must own the
topic or have the purge grant.`,
	},
	{
		name: "dead-letter", ask: "Dead-letter", done: "dead-lettered", apply: (*client.Client).DeadLetterMessages,
		short: "Send messages to the dead-letter topic", unblocks: true,
		long: `Send messages to the dead-letter topic, with their last errors. One that waits behind another of
its key goes when its turn comes. You must own the topic or have the purge grant.`,
	},
	{
		name: "redrive", ask: "Redrive", done: "moved", apply: (*client.Client).RedriveMessages,
		short: "Move some dead letters back to the topics that they failed in",
		long:  `Move dead letters back to the topics that they failed in, as "narad redrive" does for all.`,
	},
}

func (a *app) messageActionCommand(action messageAction) *cobra.Command {
	var f filterFlags
	var o client.ActionOptions
	var yes bool
	cmd := &cobra.Command{
		Use:   action.name + " TOPIC [NAME...]",
		Short: action.short,
		Long: action.long + `

Give names from "narad message ls", or its filters. With filters, the command counts the messages,
asks, and then acts on exactly those. It exits with status 1 if any was left out.`,
		Args: args(1, math.MaxInt, "a topic, and the names of messages or a filter"),
		RunE: func(cmd *cobra.Command, words []string) error {
			topic, names := words[0], words[1:]
			switch filtered, err := f.parse(cmd); {
			case err != nil:
				return err
			case filtered == (len(names) > 0):
				return usagef("give either the names of messages or a filter, such as --id")
			case cmd.Flags().Changed("to") && o.To == "":
				return usagef("--to must not be empty")
			}
			c, err := a.client()
			if err != nil {
				return err
			}
			s := &search{topic: topic, filter: f.MessageFilter, limit: math.MaxInt}
			if len(names) == 0 {
				if names, err = a.selectMessages(cmd.Context(), c, s, action, yes); err != nil {
					return err
				}
			}
			return errors.Join(a.actOnMessages(cmd.Context(), action, names,
				func(ctx context.Context, batch []string) []error { return action.apply(c, ctx, topic, batch, o) },
			), s.missing)
		},
	}
	f.add(cmd)
	cmd.Flags().BoolVar(&o.Force, "force", false, "also act on leased messages, whose workers are not stopped")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "skip the confirmation prompt")
	if action.name == "redrive" {
		cmd.Flags().StringVar(&o.To, "to", "",
			"the tracked topic that gets the messages (default: each one's source)")
	}
	return cmd
}

// selectMessages returns the names that a search finds, once the user has confirmed their number.
func (a *app) selectMessages(
	ctx context.Context, c *client.Client, s *search, action messageAction, yes bool,
) (names []string, _ error) {
	var blocked []string
	err := a.search(ctx, c, s, func(page []client.OpenMessage) error {
		for _, m := range page {
			if action.unblocks && m.State == client.StateBlocked {
				blocked = append(blocked, m.Name)
			} else {
				names = append(names, m.Name)
			}
		}
		return nil
	})
	if blocked != nil { // the first of each key goes last, or the others would run between two batches
		slices.Reverse(names)
		names = append(blocked, names...)
	}
	switch {
	case err != nil:
		return nil, err
	case len(names) == 0:
		return nil, errors.Join(errors.New("no open message matches"), s.missing)
	case yes:
		return names, nil
	case s.missing != nil:
		a.note("%v", s.missing)
	}
	question := fmt.Sprintf("%s %d of the messages in topic %s?", action.ask, len(names), s.topic)
	return names, a.confirm(question, "no message was changed", "--yes")
}

// actOnMessages applies an action in batches, and reports each kind of failure once.
func (a *app) actOnMessages(
	ctx context.Context, action messageAction, names []string, apply func(context.Context, []string) []error,
) error {
	ctx, stop := untilInterrupt(ctx)
	defer stop()
	progress := newProgress(a.stderr)
	var failed []*failedMessages
	var errs []error
	tried, done := 0, 0
	for batch := range slices.Chunk(names, client.MaxPage) {
		if ctx.Err() != nil {
			errs = append(errs, errInterrupted)
			break
		}
		// An interrupt lets the batch finish, so that the counts are true.
		for i, err := range apply(context.WithoutCancel(ctx), batch) {
			if err == nil {
				done++
				continue
			}
			err = withActionAdvice(err)
			if k := slices.IndexFunc(failed, func(f *failedMessages) bool { return f.text == err.Error() }); k >= 0 {
				failed[k].others++
			} else {
				failed = append(failed, &failedMessages{first: batch[i], text: err.Error(), err: err})
				errs = append(errs, failed[len(failed)-1])
			}
		}
		tried += len(batch)
		progress.set(int64(tried), int64(len(names)))
	}
	progress.clear()
	return errors.Join(append(errs, a.print("%s %d of %d\n", action.done, done, len(names)))...)
}

func withActionAdvice(err error) error {
	if e, ok := errors.AsType[*client.Error](err); ok && !e.NotDone() {
		return fmt.Errorf("%w; the action may have taken effect", err)
	}
	if errors.Is(err, client.ErrLeased) {
		return fmt.Errorf("%w; --force ends its lease", err)
	}
	return err
}

// failedMessages is the error of all messages that have failed with one text.
type failedMessages struct {
	first, text string
	others      int
	err         error
}

func (f *failedMessages) Error() string {
	if f.others == 0 {
		return fmt.Sprintf("%s: %s", f.first, f.text)
	}
	return fmt.Sprintf("%s and %d more: %s", f.first, f.others, f.text)
}

func (f *failedMessages) Unwrap() error { return f.err }
