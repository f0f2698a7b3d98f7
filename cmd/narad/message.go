package main

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"narad/client"
	"narad/server/backup/messagefile"
)

func (a *app) messageCommand() *cobra.Command {
	commands := []*cobra.Command{
		a.messageFindCommand(), a.messageListCommand(), a.messageShowCommand(), a.messageCancelCommand(),
	}
	for _, action := range messageActions {
		commands = append(commands, a.messageActionCommand(action))
	}
	commands = append(commands, a.messageExportCommand(), a.messageImportCommand())
	return group("message", "Find, retry, remove, export and import messages", commands...)
}

// filterFlags are the flags that select open messages.
type filterFlags struct {
	client.MessageFilter
	states    []string
	key       string
	partition int
}

func (f *filterFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringSliceVar(&f.states, "state", nil,
		"only these states: ready, delayed, retrying, leased, blocked, dying")
	flags.StringVar(&f.key, "key", "", "only messages with this key")
	flags.StringVar(&f.ID, "id", "", "only messages with this ID")
	flags.StringVar(&f.Source, "source", "", "only dead letters that failed in this topic")
	flags.StringVar(&f.Error, "error", "", "only messages whose last error contains this text")
	flags.IntVar(&f.partition, "partition", 0, "only this partition (default: all)")
}

// parse completes the filter, and reports whether any flag is set.
func (f *filterFlags) parse(cmd *cobra.Command) (given bool) {
	given = slices.ContainsFunc([]string{"state", "key", "id", "source", "error", "partition"}, cmd.Flags().Changed)
	for _, s := range f.states {
		f.States = append(f.States, client.State(strings.TrimSpace(s)))
	}
	if cmd.Flags().Changed("partition") {
		f.Partition = &f.partition
	}
	f.Key = []byte(f.key)
	f.All = !given
	return given
}

// search is one pass over a topic's open messages.
type search struct {
	topic  string
	filter client.MessageFilter
	limit  int
	whole  bool // with whole payloads

	found         int
	more          bool // it has stopped at the limit
	unavailable   []client.UnavailablePartition
	unknownErrors int
}

// missing names the partitions whose messages the search may lack.
func (s *search) missing() error { return (&client.Selection{Unavailable: s.unavailable}).Incomplete() }

// search passes each page to visit, and shows progress in between.
func (a *app) search(ctx context.Context, c *client.Client, s *search, visit func(client.MessagePage) error) error {
	ctx, stop := untilInterrupt(ctx)
	defer stop()
	defer func() {
		if s.unknownErrors > 0 {
			a.note(`%d failed messages have no known error, so --error leaves them out; "--state retrying" has them`,
				s.unknownErrors)
		}
	}()
	progress := newProgress(a.stderr)
	defer progress.clear()
	for o := (client.PageOptions{Whole: s.whole}); ; {
		o.Limit = min(s.limit-s.found, client.MaxPage)
		page, err := c.ListMessages(ctx, s.topic, s.filter, o)
		if ctx.Err() != nil {
			return errInterrupted
		}
		if len(page.Messages) > 0 {
			progress.hide()
		}
		if err == nil {
			err = visit(page)
		}
		s.unavailable = append(s.unavailable, page.Unavailable...)
		s.unknownErrors += page.UnknownErrors
		s.found += len(page.Messages)
		if o.Token, s.more = page.Next, page.Next != ""; err != nil || !s.more || s.found >= s.limit {
			return err
		}
		progress.set(int64(100*page.Progress), 100)
	}
}

func (a *app) messageListCommand() *cobra.Command {
	var f filterFlags
	var limit int
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "ls TOPIC",
		Short: "List the messages that have not finished, without leasing them",
		Long: `List the messages that have not been acked, by partition and then from the oldest. A message is
blocked while it waits behind another of its key, and dying on its way to the dead-letter topic. DUE
is what is left of its delay, backoff or lease. The other message commands take the NAME.

--key, --id, --source and --error read every open message, which takes a while in a large backlog.
The command exits with status 1 if a partition could not be asked, or a child has yet to copy
messages from its parent.`,
		Args: args(1, 1, "the name of one topic"),
		RunE: func(cmd *cobra.Command, names []string) error {
			f.parse(cmd)
			if limit < 0 {
				return usagef("--limit must not be negative")
			}
			c, err := a.client()
			if err != nil {
				return err
			}
			s := &search{topic: names[0], filter: f.MessageFilter, limit: cmp.Or(limit, math.MaxInt), whole: asJSON}
			return a.listMessages(cmd.Context(), c, s, asJSON)
		},
	}
	f.add(cmd)
	cmd.Flags().IntVar(&limit, "limit", 50, "stop after this many messages; 0 lists all")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print one line of JSON for each message, with its whole payload")
	return cmd
}

func (a *app) listMessages(ctx context.Context, c *client.Client, s *search, asJSON bool) error {
	t, rows := a.table(), 0
	err := a.search(ctx, c, s, func(page client.MessagePage) error {
		for _, m := range page.Messages {
			if asJSON {
				if err := messagefile.WriteListed(a.stdout, &m, time.Now()); err != nil {
					return err
				}
				continue
			}
			if rows == 0 {
				t.row("NAME", "STATE", "AGE", "DUE", "FAILURES", "KEY", "PAYLOAD", "LAST ERROR")
			}
			failures, lastError := failureOf(m)
			t.row(m.Name, m.State, ageText(m.Age), dueText(m.DueIn), failures,
				cell(string(m.Message.Key), 24), cell(string(m.Message.Payload), 32), cell(lastError, 256))
			if rows = (rows + 1) % client.MaxPage; rows == 0 { // a table stays in memory until then
				if err := t.flush(); err != nil {
					return err
				}
			}
		}
		return nil
	})
	switch err = errors.Join(err, t.flush()); {
	case err != nil:
	case s.more:
		a.note("stopped after %d; --limit 0 lists all", s.found)
	case s.found == 0 && s.missing() == nil:
		a.note("no open message matches")
	}
	return errors.Join(err, s.missing())
}

// failureOf returns a message's failures and last error, or those that made it a dead letter.
func failureOf(m client.OpenMessage) (int, string) {
	if l := m.Message.DeadLetter; l != nil {
		return l.Failures, l.Error
	}
	return m.Failures, m.LastError
}

func dueText(dueIn time.Duration) string {
	if dueIn == 0 {
		return "-"
	}
	return ageText(dueIn)
}

// cell returns the first width characters of untrusted text, in a form that cannot break a table.
func cell(text string, width int) string {
	runes := []rune(strings.NewReplacer("\n", `\n`, "\t", `\t`).Replace(printable(text)))
	if len(runes) > width {
		runes = append(runes[:width-1], '…')
	}
	return cmp.Or(string(runes), "-")
}

func (a *app) messageShowCommand() *cobra.Command {
	var raw bool
	cmd := &cobra.Command{
		Use:   "show TOPIC NAME",
		Short: "Show one message in full, without leasing it",
		Args:  args(2, 2, "a topic and the name of a message"),
		RunE: a.withClient(func(cmd *cobra.Command, c *client.Client, names []string) error {
			m, err := c.OpenMessage(cmd.Context(), names[0], names[1])
			if err != nil {
				return err
			}
			if raw {
				return a.print("%s", m.Message.Payload)
			}
			return errors.Join(a.printFields(m), a.print("\n%s\n", printable(string(m.Message.Payload))))
		}),
	}
	cmd.Flags().BoolVar(&raw, "raw", false, "print only the payload")
	return cmd
}

func (a *app) printFields(m client.OpenMessage) error {
	t, d := a.table(), m.Message
	text := func(label, value string) {
		if value != "" {
			t.row(cell(label, math.MaxInt), cell(value, math.MaxInt))
		}
	}
	t.row("name", m.Name)
	t.row("state", m.State)
	t.row("stored", d.Time.UTC().Format(time.RFC3339)+", "+ageText(m.Age)+" ago")
	if m.DueIn > 0 {
		t.row("due", time.Now().Add(m.DueIn).UTC().Format(time.RFC3339)+", in "+dueText(m.DueIn))
	}
	text("id", d.ID)
	text("key", string(d.Key))
	if l := d.DeadLetter; l != nil {
		text("failed in", l.Topic)
		text("reason", l.Reason)
	}
	failures, lastError := failureOf(m)
	t.row("failures", failures)
	text("last error", lastError)
	for _, name := range slices.Sorted(maps.Keys(d.Headers)) {
		text("header "+name, cmp.Or(d.Headers[name], "-"))
	}
	for _, attribute := range d.Attributes {
		text("attribute "+attribute.Name, string(attribute.Value))
	}
	return t.flush()
}
