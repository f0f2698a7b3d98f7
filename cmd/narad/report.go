package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	"narad/client"
)

// reportRequests is the number of concurrent requests for a report.
const reportRequests = 8

// topicReport is one line of the report.
type topicReport struct {
	Topic       string   `json:"topic"`
	backlog              // summed over all partitions
	Consumers   int      `json:"waiting_consumers"`
	Note        string   `json:"note,omitempty"` // the texts of its problems
	Partitions  int      `json:"partitions"`
	Unavailable int      `json:"unavailable_partitions,omitempty"`
	Messages    int64    `json:"messages"` // all stored messages, settled or not
	Size        int64    `json:"size_bytes"`
	Owners      []string `json:"owners"`
	Role        string   `json:"role"`
}

const reportLong = `Print a line for each topic:

  WAITING    messages that no consumer has leased yet
  LEASED     messages that are leased to a consumer and not acked yet
  RETRYING   messages that have failed, and are waiting for their backoff to end
  DELAYED    messages that are not due yet, and have never failed
  DYING      messages that are waiting for their dead-letter topic; these three are hidden if all are 0
  OLDEST     age of the oldest unacked message; if tracked, how long the first has been due
  CONSUMERS  consume requests currently waiting for a message
  MESSAGES   all stored messages, including acked ones
  NOTE       the topic's problems, as in the console and the alerts`

func (a *app) serverReportCommand() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "report",
		Short: "Show each topic's backlog and size",
		Args:  noArgs,
		Long:  reportLong,
		RunE: a.withClient(func(cmd *cobra.Command, c *client.Client, _ []string) error {
			lines, err := a.report(cmd.Context(), c)
			if err != nil {
				return err
			}
			if asJSON {
				return a.printJSON(lines)
			}
			return a.printReport(lines)
		}),
	}
	jsonFlag(cmd, &asJSON)
	return cmd
}

// report fetches the state of every topic, skipping any that are deleted in the meantime.
func (a *app) report(ctx context.Context, c *client.Client) ([]topicReport, error) {
	topics, err := c.Topics(ctx)
	if err != nil {
		return nil, err
	}
	lines, errs := a.reportEach(ctx, c, topics)
	out := []topicReport{}
	for i, err := range errs {
		switch {
		case err == nil:
			out = append(out, lines[i])
		case errors.Is(err, client.ErrNotFound): // deleted since it was listed
		default:
			return nil, fmt.Errorf("topic %s: %w", topics[i].Name, err)
		}
	}
	return out, nil
}

// notesOn returns the notes of those topics that have one, by name.
func (a *app) notesOn(ctx context.Context, c *client.Client, topics []client.Topic) map[string]string {
	notes := map[string]string{}
	lines, errs := a.reportEach(ctx, c, topics)
	for i, t := range topics {
		if err := errs[i]; err != nil && !errors.Is(err, client.ErrNotFound) {
			notes[t.Name] = "state unknown: " + err.Error()
		} else if lines[i].Note != "" {
			notes[t.Name] = lines[i].Note
		}
	}
	return notes
}

// reportEach describes the topics concurrently. It returns a line or an error for each.
func (a *app) reportEach(
	ctx context.Context, c *client.Client, topics []client.Topic,
) ([]topicReport, []error) {
	lines := make([]topicReport, len(topics))
	errs := make([]error, len(topics))
	progress := newProgress(a.stderr)
	defer progress.clear()

	var asked sync.WaitGroup
	var mu sync.Mutex // guards done and progress
	var done int64
	slots := make(chan struct{}, reportRequests)
	for i, t := range topics {
		slots <- struct{}{}
		asked.Go(func() {
			defer func() { <-slots }()
			full, err := c.Topic(ctx, t.Name)
			if err == nil {
				lines[i] = reportOf(full)
			}
			errs[i] = err

			mu.Lock()
			defer mu.Unlock()
			done++
			progress.set(done, int64(len(topics)))
		})
	}
	asked.Wait()
	return lines, errs
}

// reportOf sums up a topic. Unavailable partitions add nothing to its messages, size and owners.
func reportOf(t client.Topic) topicReport {
	r := topicReport{
		Topic: t.Name, Partitions: t.Partitions, Role: t.Role, Owners: []string{},
		Consumers: t.Consumers, backlog: backlogOf(t), Note: noteOn(t),
	}
	for _, p := range t.PartitionStats {
		if p.Status != "ok" {
			r.Unavailable++
			continue
		}
		r.Messages += p.HighWatermark - p.Oldest
		r.Size += p.Size
		if p.Owner != "" && !slices.Contains(r.Owners, p.Owner) {
			r.Owners = append(r.Owners, p.Owner)
		}
	}
	slices.Sort(r.Owners)
	return r
}

func (a *app) printReport(lines []topicReport) error {
	retries := slices.ContainsFunc(lines, func(l topicReport) bool { return l.Retrying+l.Delayed+l.Dying > 0 })
	t := a.backlogTable(retries, "TOPIC", "CONSUMERS", "PARTS", "MESSAGES", "SIZE", "OWNERS",
		"ROLE", "NOTE")
	var total topicReport
	for _, l := range lines {
		name := l.Topic
		if l.Unavailable > 0 {
			name += fmt.Sprintf(" [%d of %d partitions unavailable]", l.Unavailable, l.Partitions)
		}
		t.row(name, &l.backlog, l.Consumers, l.Partitions, l.Messages,
			sizeText(l.Size), strings.Join(l.Owners, ","), l.Role, l.Note)
		total.backlog.add(l.backlog)
		total.Consumers += l.Consumers
		total.Partitions += l.Partitions
		total.Messages += l.Messages
		total.Size += l.Size
	}
	t.row(fmt.Sprintf("TOTAL (%s)", english.Plural(len(lines), "topic", "")), &total.backlog,
		total.Consumers, total.Partitions, total.Messages, sizeText(total.Size))
	return t.flush()
}
