package main

import (
	"context"
	"time"

	"narad/client"
	"narad/cmd/narad/messagefile"
)

// The delayed jobs of a delay child are not in the child yet. They are the records of its parent
// that its cursors have not passed, whether or not the parent's own workers have finished them. An
// export lists those first, and the child afterwards. A job that is copied meanwhile is then in the
// file at least once.

// hasJobsInParent reports whether an export of t takes jobs from its parent. It does not if there
// is a filter, which is about the child's own messages, or if t is ordered, since those jobs would
// precede the earlier ones of their keys. Such an export fails while there are any.
func (e *exporter) hasJobsInParent(t client.Topic) bool {
	return t.FanoutDelayMs > 0 && !t.Ordered && !e.isFiltered
}

// writeJobsInParent writes the messages that a delay child has yet to copy.
func (e *exporter) writeJobsInParent(ctx context.Context, w *messagefile.Writer, child client.Topic) error {
	var cursors []client.Cursor
	err := e.retryOutage(ctx, e.wait, func() (err error) {
		cursors, err = e.client.Cursors(ctx, child.Parent, child.Name)
		return err
	})
	if err != nil {
		return err
	}

	write := func(m *client.OpenMessage, listedAt time.Time) error {
		// The message's own delay begins when that of the link ends.
		m.State, m.DueIn = client.StateDelayed, millis(child.FanoutDelayMs)+m.Delay-m.Age
		line := messagefile.OpenLine(m, listedAt)
		encoded, err := line.Encode()
		if err != nil {
			return err
		}
		return w.Add(encoded)
	}
	for _, c := range cursors {
		uncopied := listing{topic: child.Parent, filter: client.MessageFilter{Partition: &c.Partition}}
		uncopied.Whole, uncopied.StoredFrom = true, &c.Next
		if err := e.list(ctx, uncopied, write); err != nil {
			return err
		}
	}
	return nil
}
