package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"narad/client"
	"narad/internal/record"
	"narad/server/broker/schema"
	"narad/server/offline/salvage"
)

// A batch ends at either limit, well within those of the server.
const (
	salvageBatchMessages = 250 // each may have 16 KiB of headers, and escapes can double that
	salvageBatchBytes    = 1 << 20
)

// salvageTarget is the topic of --to.
type salvageTarget struct {
	client.Topic
	client   *client.Client
	children []client.Topic // those that the user may read
	checker  *schema.Checker
}

func (s *salvager) openTarget(ctx context.Context) (*salvageTarget, error) {
	c, err := s.client()
	if err != nil {
		return nil, err
	}
	topic, err := describeFully(ctx, c, s.to)
	if errors.Is(err, client.ErrNotFound) {
		return nil, fmt.Errorf(`there is no topic %s: choose another with --to, or run "narad topic add %[1]s"`, s.to)
	}
	if err != nil {
		return nil, err
	}
	t := &salvageTarget{Topic: topic, client: c, checker: schema.NewChecker(schema.CheckerOptions{})}
	for _, name := range t.Children {
		if child, err := c.Topic(ctx, name); err == nil {
			t.children = append(t.children, child)
		}
	}
	return t, nil
}

// describeFully returns a topic, after waiting briefly for the statistics of all its partitions. A
// node leaves out those of one that it is opening, whose messages would then be produced again.
func describeFully(ctx context.Context, c *client.Client, name string) (client.Topic, error) {
	for deadline := time.Now().Add(3 * time.Second); ; time.Sleep(50 * time.Millisecond) {
		t, err := c.Topic(ctx, name)
		if err != nil || reportOf(t).Unavailable == 0 || time.Now().After(deadline) {
			return t, err
		}
	}
}

// restOfDelay returns how much longer a message has to wait.
func restOfDelay(m salvage.Message) time.Duration {
	return millis(max(m.DueMs-time.Now().UnixMilli(), 0))
}

func (t *salvageTarget) outgoing(m salvage.Message) client.Outgoing {
	// Different messages can have the same ID, so deduplication could drop one.
	out := client.Outgoing{Key: m.Key, Payload: m.Payload, ID: m.ID, NoDedup: m.ID != "", Headers: m.Headers}
	if !t.Ordered {
		out.Delay = restOfDelay(m)
	}
	for _, a := range m.Typed {
		typed := client.Attribute{Name: a.Name, Type: a.Type, Value: []byte(a.Value)}
		out.Attributes = append(out.Attributes, typed)
	}
	return out
}

// check returns the reason for which the server would reject a message, with the remedy.
func (t *salvageTarget) check(ctx context.Context, m client.Outgoing) error {
	switch {
	case !t.Tracked && (m.ID != "" || m.Delay > 0):
		return fmt.Errorf(`the messages come from a tracked topic: run "narad topic edit %s --tracked"`, t.Name)
	case t.Ordered && len(m.Key) == 0:
		return fmt.Errorf("a message has no key, and %s is ordered: choose another topic with --to", t.Name)
	}
	if m.Delay > 0 {
		for _, topic := range append([]client.Topic{t.Topic}, t.children...) {
			if topic.RetentionMs > 0 && m.Delay.Milliseconds() > topic.RetentionMs/2 {
				return fmt.Errorf("a message is due in %v: raise the retention of %s to twice that", m.Delay, topic.Name)
			}
		}
	}
	if t.SchemaVersion == 0 {
		return nil
	}
	key := schema.Key{Topic: t.Name, ID: t.ID, Version: t.SchemaVersion}
	if err := t.checker.Check(ctx, new(schema.Request), key, t.Schema, m.Payload); err != nil {
		return fmt.Errorf("the schema of %s rejects a message (%w): choose another topic with --to", t.Name, err)
	}
	return nil
}

// has reports whether the topic still stores this very message, as it may if the directory is a
// former volume of the cluster. When in doubt, it reports false.
func (t *salvageTarget) has(ctx context.Context, m salvage.Message) bool {
	retains := func(p client.PartitionStats) bool {
		return p.Index == int(m.Partition) && p.Oldest <= m.Offset && m.Offset < p.Next
	}
	if m.Topic != t.Name || !slices.ContainsFunc(t.PartitionStats, retains) {
		return false
	}
	stored, err := t.client.Replay(ctx, t.Name, int(m.Partition), m.Offset)
	return err == nil && stored.Time.Unix() == m.StoredMs/1000 && (m.ID == "" || stored.ID == m.ID) &&
		bytes.Equal(stored.Key, m.Key) && bytes.Equal(stored.Payload, m.Payload)
}

// checkTarget reads all messages before any is produced, so that none stops a run halfway.
func (s *salvager) checkTarget(ctx context.Context, t *salvageTarget) error {
	if t.FanoutDelayMs > 0 {
		return fmt.Errorf("%s; run: %s", delayChildText(s.to, t.Parent), s.commandFor(s.reader.Topic, t.Parent))
	}
	if n := reportOf(t.Topic).Unavailable; n > 0 && (t.Ordered || t.Replicas > 1) {
		return fmt.Errorf("%d partitions of %s are unavailable: wait until the cluster is healthy", n, s.to)
	}
	topics := map[string]bool{}
	var reduced, early int
	gaps := gapWarnings{salvager: s, toOrdered: t.Ordered}
	_, err := s.read(func(m salvage.Message) error {
		topics[m.Topic] = true
		gaps.check(m)
		if m.DeadLetter != nil {
			reduced++
		}
		if t.Ordered && restOfDelay(m) > 0 {
			early++
		}
		return t.check(ctx, t.outgoing(m))
	})
	if len(topics) > 1 {
		return fmt.Errorf("the messages come from the topics %q: choose one with --topic",
			slices.Sorted(maps.Keys(topics)))
	}
	if err == nil && reduced > 0 {
		s.note("%d messages are produced without their dead-letter details; --json has those", reduced)
	}
	if err == nil && early > 0 {
		s.note("%d paused or delayed messages are due at once, because %s is ordered", early, s.to)
	}
	return err
}

func (s *salvager) produce(ctx context.Context) error {
	t, err := s.openTarget(ctx)
	if err != nil {
		return err
	}
	if err := s.checkTarget(ctx, t); err != nil {
		return fmt.Errorf("nothing was produced, because %w", err)
	}
	history := s.openHistory(t.ID)
	defer history.close()

	var batch []client.Outgoing
	var size, produced int
	var present int64
	flush := func() error {
		if err := t.client.ProduceBatch(ctx, s.to, batch); err != nil {
			return fmt.Errorf("stopped after %d messages; %s: %w", produced, history.nextRun(len(batch)), err)
		}
		history.commit()
		produced += len(batch)
		batch, size = nil, 0
		return nil
	}
	sum, err := s.read(func(m salvage.Message) error {
		if history.skip(m) {
			return nil
		}
		if t.has(ctx, m) {
			present++
			return nil
		}
		history.add(m)
		batch = append(batch, t.outgoing(m))
		size += len(m.Key) + len(m.Payload) + record.AttributeBytes(m.Typed)
		if len(batch) < salvageBatchMessages && size < salvageBatchBytes {
			return nil
		}
		return flush()
	})
	if err == nil {
		err = flush()
	}
	if err != nil {
		return err
	}
	sum.Present += present
	return s.print("produced %d messages to %s; %s\n", produced, s.to, skippedText(sum))
}
