package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"maps"
	"slices"
	"strings"
	"time"

	"narad/client"
)

// A list waits for a child to catch up, which a delay child and one with a paused link do not.
// Their pending jobs are the records of the parent that their cursors have not passed, whether or
// not the parent's own workers have finished them. An export notes the cursors before it lists the
// child. A job that is copied meanwhile is then in the file at least once.

// writeWithPending writes a child's own messages, and those that it has yet to copy.
func (t *topicExport) writeWithPending(ctx context.Context) error {
	if t.filter.Partition != nil {
		return fmt.Errorf("%s is a delay child or a paused one, whose jobs get their partitions only "+
			"when they are copied: export it without --partition", t.topic.Name)
	}
	if err := t.awaitSpills(ctx); err != nil {
		return err
	}
	if states := t.filter.States; len(states) > 0 && !slices.Contains(states, client.StateDelayed) {
		return t.writeOpen(ctx)
	}
	if t.topic.Ordered {
		return t.writeOrderedWithPending(ctx)
	}

	// The parent comes first, because it may remove a job once the child has copied it.
	cursors, err := t.cursors(ctx)
	if err != nil {
		return err
	}
	remember := func(m *client.OpenMessage, listedAt time.Time) error {
		if t.isPending(m) {
			t.pending.add(&m.Message)
		}
		return t.addPending(m, listedAt)
	}
	for _, p := range slices.Sorted(maps.Keys(cursors)) {
		if err := t.list(ctx, storedFrom(t.topic.Parent, p, cursors[p]), remember); err != nil {
			return err
		}
	}
	t.pending.seal()
	return t.writeOpen(ctx)
}

// awaitSpills waits until a child that takes produces has none in a spill log. Its list would call
// them arriving, as it does the copies that are still in the parent.
func (t *topicExport) awaitSpills(ctx context.Context) error {
	if t.topic.FanoutDelayMs > 0 {
		return nil
	}
	const cause = "some messages wait in a spill log"
	err := t.retryOutage(ctx, t.wait, func() error {
		now, err := t.client.Topic(ctx, t.topic.Name)
		hasSpills := func(p client.PartitionStats) bool { return p.Spilled > 0 }
		if err == nil && slices.ContainsFunc(now.PartitionStats, hasSpills) {
			return fmt.Errorf("%w: %s", errPageIncomplete, cause)
		}
		return err
	})
	if errors.Is(err, errPageIncomplete) {
		t.omit(t.topic.Name, cause)
		return nil
	}
	return err
}

// writeOrderedWithPending lists the parent last, because its jobs follow those of the same key in
// the child. If the parent has removed a job by then, the file could skip it, so the export fails.
// A job that is copied meanwhile stays in the file twice, since its successors must follow it.
func (t *topicExport) writeOrderedWithPending(ctx context.Context) error {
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
	if !t.isPending(m) {
		return nil
	}
	// The message's own delay begins when that of the link ends.
	m.State, m.DueIn = client.StateDelayed, millis(t.topic.FanoutDelayMs)+m.Delay-m.Age
	m.Dedup = nil // a copy is not its producer's
	return t.write(m, listedAt)
}

// isPending reports whether a message of the parent belongs into the child's file.
func (t *topicExport) isPending(m *client.OpenMessage) bool {
	isCutOff := t.parentCut.isReachedBy(m.Message.Partition, m.Message.Offset)
	return !m.NoCopies && !isCutOff && selectsPending(t.filter.MessageFilter, &m.Message)
}

// selectsPending applies a filter to a job that is still in the parent. The server could do that,
// but [exporter.listSince] would take the messages that it leaves out for removed ones.
func selectsPending(f client.MessageFilter, m *client.Message) bool {
	letter := cmp.Or(m.DeadLetter, &client.DeadLetter{})
	return (len(f.Key) == 0 || bytes.Equal(f.Key, m.Key)) && (f.ID == "" || f.ID == m.ID) &&
		(f.Source == "" || f.Source == letter.Topic) && strings.Contains(letter.Error, f.Error)
}

// jobSet recognizes the copies of some messages of a tracked topic. Those of a plain one have
// nothing that tells a copy from a second job with the same payload, so it recognizes none. It
// keeps 8 bytes for each message. The zero value is empty.
type jobSet struct{ hashes []uint64 }

var jobSeed = maphash.MakeSeed()

func jobHash(m *client.Message) uint64 {
	type identity struct {
		id           string
		sentMs       int64
		key, payload uint64
	}
	key, payload := maphash.Bytes(jobSeed, m.Key), maphash.Bytes(jobSeed, m.Payload)
	return maphash.Comparable(jobSeed, identity{m.ID, m.SentAt.UnixMilli(), key, payload})
}

func (s *jobSet) add(m *client.Message) {
	if m.ID != "" {
		s.hashes = append(s.hashes, jobHash(m))
	}
}

// seal comes between the last add and the first has.
func (s *jobSet) seal() { slices.Sort(s.hashes) }

func (s *jobSet) has(m *client.Message) bool {
	if len(s.hashes) == 0 {
		return false
	}
	_, found := slices.BinarySearch(s.hashes, jobHash(m))
	return found
}
