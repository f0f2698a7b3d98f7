package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"narad/client"
)

// logMarks is an offset in each partition of a topic. An export notes them early, and later reads
// what is stored from there on, to find the jobs that have moved while it listed something else.
type logMarks struct {
	topic client.Topic // as it was when the offsets were noted
	// offsets is by partition. One that is added later has no entry, and so is read from its start.
	offsets map[int]int64
}

// isReachedBy reports whether an offset is at or beyond the marks, which may be nil.
func (m *logMarks) isReachedBy(partition int, offset int64) bool {
	return m != nil && offset >= m.offsets[partition]
}

// logGap is the first offset of a partition at which a list of stored messages has found none.
type logGap struct {
	partition int
	offset    int64
}

// markEnds marks the offset that the next message of each partition will get.
func (e *exporter) markEnds(ctx context.Context, name string) (*logMarks, error) {
	topic, err := e.describePartitions(ctx, name)
	marks := &logMarks{topic: topic, offsets: map[int]int64{}}
	for _, p := range topic.PartitionStats {
		marks.offsets[p.Index] = p.HighWatermark
	}
	return marks, err
}

// describePartitions describes a topic once all of its partitions are available. If one stays
// unavailable, the export is incomplete.
func (e *exporter) describePartitions(ctx context.Context, name string) (client.Topic, error) {
	var topic client.Topic
	err := e.retryOutage(ctx, e.wait, func() (err error) {
		topic, err = e.client.Topic(ctx, name)
		if err == nil && topic.Partial && len(e.omissions) == 0 {
			return fmt.Errorf("%w: a partition of %s is unavailable", errPageIncomplete, name)
		}
		return err
	})
	if err != nil && !errors.Is(err, errPageIncomplete) {
		return topic, err
	}
	for _, p := range topic.PartitionStats {
		if p.Status != "ok" {
			e.omit(name, fmt.Sprintf("partition %d is unavailable", p.Index))
		}
	}
	return topic, nil
}

// listSince lists the messages from the marks on that were accepted before the call, even if they
// have finished. It returns the gaps at which the topic may have removed some already.
func (e *exporter) listSince(
	ctx context.Context, from *logMarks, visit visitor,
) (removed []logGap, _ error) {
	name := from.topic.Name
	if err := e.awaitArrivals(ctx, from); err != nil {
		return nil, err
	}
	ends, err := e.markEnds(ctx, name)
	if err != nil {
		return nil, err
	}

	gaps := map[int]int64{}
	for p := range ends.topic.Partitions {
		next, end := from.offsets[p], ends.offsets[p]
		if next >= end {
			continue
		}
		stored := storedFrom(name, p, next)
		err := e.list(ctx, stored, func(m *client.OpenMessage, listedAt time.Time) error {
			if m.Message.Offset >= end {
				return nil
			}
			if m.Message.Offset == next { // so it stays at the first gap
				next++
			}
			return visit(m, listedAt)
		})
		if err != nil {
			return nil, err
		}
		if next < end {
			gaps[p] = next
		}
	}

	now, err := e.describePartitions(ctx, name)
	if err != nil {
		return nil, err
	}
	e.checkSameLogs(from.topic, now)
	// A duplicate leaves a gap too, so one counts only if the topic can have removed a message.
	for _, p := range now.PartitionStats {
		offset, found := gaps[p.Index]
		if found && (offset < p.Oldest || from.topic.DeleteAcked || now.DeleteAcked) {
			removed = append(removed, logGap{p.Index, offset})
		}
	}
	return removed, nil
}

// awaitArrivals waits until the messages that a topic has accepted are in its partitions, so that
// they lie below any ends that are marked next. The first page of a complete list does that, but in
// a replicated topic only for the partitions that the page reaches. So each gets a list of its own.
func (e *exporter) awaitArrivals(ctx context.Context, from *logMarks) error {
	topic, err := e.describe(ctx, from.topic.Name) // it may have gained partitions
	if err != nil {
		return err
	}
	for p := range topic.Partitions {
		first := storedFrom(topic.Name, p, from.offsets[p])
		first.Limit, first.Complete = 1, true
		if _, err := e.nextPage(ctx, first); err != nil {
			return err
		}
	}
	return nil
}

// storedFrom is a list of a partition's whole messages from an offset on, finished or not.
func storedFrom(topic string, partition int, offset int64) listing {
	l := listing{topic: topic, filter: client.MessageFilter{Partition: &partition}}
	l.Whole, l.StoredFrom = true, &offset
	return l
}

// checkSameLogs makes the export incomplete if new messages may have got offsets below the marks. A
// purge starts the offsets again, and a takeover of a partition with one copy can set them back. A
// description does not tell a takeover from a move, so both count.
func (e *exporter) checkSameLogs(before, now client.Topic) {
	if now.ID != before.ID {
		e.omit(now.Name, "the topic was purged or replaced during the export")
		return
	}
	if now.Replicas > 1 {
		return
	}
	for i, p := range before.PartitionStats {
		if i < len(now.PartitionStats) && now.PartitionStats[i].Owner != p.Owner {
			e.omit(now.Name, fmt.Sprintf("partition %d has moved during the export", i))
		}
	}
}

// omitRemoved makes the export incomplete, because a topic may have removed jobs that it needs.
func (e *exporter) omitRemoved(topic client.Topic) {
	remedy := "export again"
	if topic.DeleteAcked {
		remedy += fmt.Sprintf(`, and if this recurs run "narad topic edit %s --delete-acked=false"`,
			topic.Name)
	}
	e.omit(topic.Name, "jobs have moved during the export, and retention or --delete-acked may "+
		"have removed them; "+remedy)
}
