package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"narad/client"
)

// The delayed jobs of a delay child are not in the child yet. They are the records of its parent
// that its cursors have not passed, whether or not the parent's own workers have finished them. An
// export notes the cursors before it lists the child. A job that is copied meanwhile is then in the
// file at least once.

// writeDelayChild writes a delay child's own messages, and those that it has yet to copy.
func (t *topicExport) writeDelayChild(ctx context.Context) error {
	if t.filter.Partition != nil {
		return fmt.Errorf("%s is a delay child, whose jobs get their partitions only when they are "+
			"due: export it without --partition", t.topic.Name)
	}
	if states := t.filter.States; len(states) > 0 && !slices.Contains(states, client.StateDelayed) {
		return t.writeOpen(ctx)
	}
	if t.topic.Ordered {
		return t.writeOrderedDelayChild(ctx)
	}

	// The parent comes first, because it may remove a job once the child has copied it.
	cursors, err := t.cursors(ctx)
	if err != nil {
		return err
	}
	for _, p := range slices.Sorted(maps.Keys(cursors)) {
		if err := t.list(ctx, storedFrom(t.topic.Parent, p, cursors[p]), t.addPending); err != nil {
			return err
		}
	}
	return t.writeOpen(ctx)
}

// writeOrderedDelayChild lists the parent last, because its jobs follow those of the same key in
// the child. If the parent has removed a job by then, the file could skip it, so the export fails.
func (t *topicExport) writeOrderedDelayChild(ctx context.Context) error {
	parent, err := t.describePartitions(ctx, t.topic.Parent)
	if err != nil {
		return err
	}
	before, err := t.cursors(ctx)
	if err != nil {
		return err
	}
	if err := t.writeOpen(ctx); err != nil {
		return err
	}
	removed, err := t.listSince(ctx, &logMarks{parent, before}, t.addPending)
	if err != nil || len(removed) == 0 {
		return err
	}

	// A parent keeps what its child has yet to copy, so a gap beyond the cursor has hidden no job.
	after, err := t.cursors(ctx)
	if err != nil {
		return err
	}
	for _, gap := range removed {
		if gap.offset < after[gap.partition] {
			t.omitRemoved(parent)
		}
	}
	return nil
}

// cursors returns the first offset that the child has not copied, for each partition of its parent.
func (t *topicExport) cursors(ctx context.Context) (map[int]int64, error) {
	next := map[int]int64{}
	err := t.retryOutage(ctx, t.wait, func() error {
		cursors, err := t.client.Cursors(ctx, t.topic.Parent, t.topic.Name)
		for _, c := range cursors {
			next[c.Partition] = c.Next
		}
		return err
	})
	return next, err
}

// addPending writes a message of the parent as the child's delayed job, if the filter selects it.
func (t *topicExport) addPending(m *client.OpenMessage, listedAt time.Time) error {
	if !selectsPending(t.filter.MessageFilter, &m.Message) {
		return nil
	}
	// The message's own delay begins when that of the link ends.
	m.State, m.DueIn = client.StateDelayed, millis(t.topic.FanoutDelayMs)+m.Delay-m.Age
	return t.add(m, listedAt)
}

// selectsPending applies a filter to a job that is still in the parent. The server could do that,
// but [exporter.listSince] would take the messages that it leaves out for removed ones.
func selectsPending(f client.MessageFilter, m *client.Message) bool {
	letter := cmp.Or(m.DeadLetter, &client.DeadLetter{})
	return (len(f.Key) == 0 || bytes.Equal(f.Key, m.Key)) && (f.ID == "" || f.ID == m.ID) &&
		(f.Source == "" || f.Source == letter.Topic) && strings.Contains(letter.Error, f.Error)
}
