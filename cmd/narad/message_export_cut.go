package main

import (
	"context"

	"narad/client"
)

// A parent and its children are listed one after another, and an import gives the children no
// copies. A message that arrives in between would come back in only some of them: an order would be
// mailed, and never billed. So an export marks the end of each partition of the parent, and leaves
// the later messages and their copies out of all the files. It has the earlier ones in each file
// whose topic has not finished them, because a list waits for a child to catch up.

// markCuts sets the cut of each parent that is exported together with one of its children.
func (e *exporter) markCuts(ctx context.Context, topics []*topicExport) error {
	byName := map[string]*topicExport{}
	for _, t := range topics {
		byName[t.topic.Name] = t
	}
	for _, t := range topics {
		parent := byName[t.topic.Parent]
		if parent == nil {
			continue
		}
		if parent.cut == nil {
			err := e.awaitArrivals(ctx, &logMarks{topic: parent.topic})
			if err == nil {
				parent.cut, err = e.markEnds(ctx, parent.topic.Name)
			}
			if err != nil {
				return err
			}
		}
		t.parentCut = parent.cut
	}
	return nil
}

// checkCut makes the export incomplete if older messages may have got offsets beyond t's cut.
func (t *topicExport) checkCut(ctx context.Context) error {
	if t.cut == nil {
		return nil
	}
	now, err := t.describePartitions(ctx, t.topic.Name)
	if err == nil {
		t.checkSameLogs(t.cut.topic, now)
	}
	return err
}

// isCutOff reports whether one of the topic's own messages is too late for the export. A job that
// has died or was redriven is not, however late it has moved.
func (t *topicExport) isCutOff(m *client.OpenMessage) bool {
	if at := m.CopyOf; at != nil {
		return t.parentCut.isReachedBy(at.Partition, at.Offset)
	}
	hasMoved := m.NoCopies || m.Message.DeadLetter != nil
	return !hasMoved && !t.keepsLate && t.cut.isReachedBy(m.Message.Partition, m.Message.Offset)
}
