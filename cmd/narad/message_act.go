package main

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/spf13/cobra"

	"narad/client"
)

// messageAction is a command that changes the messages that it is given.
type messageAction struct {
	name, short, long string
	ask, done         string // the verb in the question and in the result
	action            client.Action
}

var messageActions = []messageAction{
	{
		name: "run", action: client.ActionRun, ask: "Run", done: "made due",
		short: "Deliver messages now",
		long: `End the delay or backoff of messages, and put them first in their partitions. A message cannot pass
an earlier one of its key. You must own the topic or have the purge grant. It cannot be plain.`,
	},
	{
		name: "rm", action: client.ActionDelete, ask: "Delete", done: "deleted",
		short: "Delete messages",
		long: `Delete messages. Once that is confirmed, no crash or failover brings them back, and their IDs can
be used again. You must own the topic or have the purge grant.`,
	},
	{
		name: "dead-letter", action: client.ActionDeadLetter, ask: "Dead-letter", done: "dead-lettered",
		short: "Send messages to the dead-letter topic",
		long: `Send messages to the dead-letter topic, with their last errors. One that waits behind another of
its key goes when its turn comes. You must own the topic or have the purge grant.`,
	},
	{
		name: "redrive", action: client.ActionRedrive, ask: "Redrive", done: "moved",
		short: "Move some dead letters back to the topics that they failed in",
		long:  `Move dead letters back to the topics that they failed in, as "narad redrive" does for all.`,
	},
}

func (a *app) messageActionCommand(action messageAction) *cobra.Command {
	var f filterFlags
	var o client.ActionOptions
	var yes, all bool
	cmd := &cobra.Command{
		Use:   action.name + " TOPIC [NAME...]",
		Short: action.short,
		Long: action.long + `

Give names from "narad message ls", its filters, or --all. Without names, the command counts the
messages, asks, and then acts on exactly those. It exits with status 1 if any was left out.`,
		Args: args(1, math.MaxInt, "a topic, and the names of messages or a filter"),
		RunE: func(cmd *cobra.Command, words []string) error {
			topic, names := words[0], words[1:]
			if filtered := f.parse(cmd); (filtered && all) || (filtered || all) == (len(names) > 0) {
				return usagef("give either the names of messages, a filter such as --id, or --all")
			}
			c, err := a.client()
			if err != nil {
				return err
			}
			selected := client.Selection{Topic: topic, Names: names}
			if len(names) == 0 {
				s := &search{topic: topic, filter: f.MessageFilter, limit: math.MaxInt}
				if selected, err = a.selectMessages(cmd.Context(), c, s, action, yes); err != nil {
					return err
				}
			}
			return errors.Join(a.actOnMessages(cmd.Context(), c, action, selected, o), selected.Incomplete())
		},
	}
	f.add(cmd)
	cmd.Flags().BoolVar(&all, "all", false, "select every open message")
	cmd.Flags().BoolVar(&o.Force, "force", false,
		"also act on leased messages; \"narad work\" stops such a job when it next renews the lease")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "skip the confirmation prompt")
	if action.name == "redrive" {
		cmd.Flags().StringVar(&o.To, "to", "",
			"the topic that gets the messages (default: each one's source)")
	}
	return cmd
}

// selectMessages returns the names that a search finds, once the user has confirmed their number.
func (a *app) selectMessages(
	ctx context.Context, c *client.Client, s *search, action messageAction, yes bool,
) (client.Selection, error) {
	selected := client.Selection{Topic: s.topic}
	err := a.search(ctx, c, s, func(page client.MessagePage) error {
		selected.Add(page)
		return nil
	})
	switch missing := selected.Incomplete(); {
	case err != nil:
		return selected, err
	case len(selected.Names) == 0:
		return selected, errors.Join(errors.New("no open message matches"), missing)
	case yes:
		return selected, nil
	case missing != nil:
		a.note("%v", missing)
	}
	question := fmt.Sprintf("%s %d of the messages in topic %s?", action.ask, len(selected.Names), s.topic)
	return selected, a.confirm(question, "no message was changed", "--yes")
}

// actOnMessages applies an action, and reports each kind of failure once.
func (a *app) actOnMessages(
	ctx context.Context, c *client.Client, action messageAction, s client.Selection, o client.ActionOptions,
) error {
	ctx, stop := untilInterrupt(ctx)
	defer stop()
	progress := newProgress(a.stderr)
	var errs []error
	o.Progress = func(tried int) error {
		progress.set(int64(tried), int64(len(s.Names)))
		if ctx.Err() != nil {
			errs = append(errs, errInterrupted)
			return errInterrupted
		}
		return nil
	}
	// An interrupt lets the batch finish, so that the counts are true.
	results := c.Act(context.WithoutCancel(ctx), action.action, s, o)
	progress.clear()

	failed, done := map[string]*failedMessages{}, 0
	for i, err := range results {
		switch err = withActionAdvice(err); {
		case err == nil:
			done++
		case err == errInterrupted:
		case failed[err.Error()] != nil:
			failed[err.Error()].others++
		default:
			f := &failedMessages{first: s.Names[i], text: err.Error(), err: err}
			failed[f.text], errs = f, append(errs, f)
		}
	}
	return errors.Join(append(errs, a.print("%s %d of %d\n", action.done, done, len(s.Names)))...)
}

// withDoubt says so if a failed action may have taken effect.
func withDoubt(err error) error {
	if e, ok := errors.AsType[*client.Error](err); ok && !e.NotDone() {
		return fmt.Errorf("%w; the action may have taken effect", err)
	}
	return err
}

func withActionAdvice(err error) error {
	if doubtful := withDoubt(err); doubtful != err {
		return doubtful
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
