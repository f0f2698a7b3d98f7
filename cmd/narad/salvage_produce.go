package main

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"

	"narad/client"
	"narad/cmd/narad/messagefile"
	"narad/internal/record"
	"narad/server/offline/salvage"
)

// A batch ends at either limit, well within those of the server.
const (
	salvageBatchMessages = 250 // each may have 16 KiB of headers, and escapes can double that
	salvageBatchBytes    = 1 << 20
)

// has reports whether the topic still stores this very message, as it may if the directory is a
// former volume of the cluster. When in doubt, it reports false.
func (t *produceTarget) has(ctx context.Context, m salvage.Message) bool {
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
func (s *salvager) checkTarget(ctx context.Context, t *produceTarget) error {
	if t.FanoutDelayMs > 0 {
		return fmt.Errorf("%s; run: %s", delayChildText(s.to, t.Parent), s.commandFor(s.reader.Topic, t.Parent))
	}
	if n := reportOf(t.Topic).Unavailable; n > 0 && (t.Ordered || t.Replicas > 1) {
		return fmt.Errorf("%d partitions of %s are unavailable: wait until the cluster is healthy", n, s.to)
	}
	topics := map[string]bool{}
	var losses targetLosses
	gaps := gapWarnings{salvager: s, toOrdered: t.Ordered}
	_, err := s.read(func(m salvage.Message) error {
		topics[m.Topic] = true
		gaps.check(m)
		return t.check(ctx, salvagedLine(m), &losses)
	})
	if len(topics) > 1 {
		return fmt.Errorf("the messages come from the topics %q: choose one with --topic",
			slices.Sorted(maps.Keys(topics)))
	}
	if err == nil {
		s.noteLosses(t, losses)
	}
	return err
}

func (s *salvager) produce(ctx context.Context) error {
	c, err := s.client()
	if err != nil {
		return err
	}
	t, err := openTarget(ctx, c, s.to)
	if err != nil {
		return err
	}
	if err := s.checkTarget(ctx, t); err != nil {
		return fmt.Errorf("nothing was produced, because %w", err)
	}
	history := s.openHistory(t.ID)
	defer history.close()

	var batch []*messagefile.Line
	var size, produced int
	var present int64
	flush := func() error {
		if err := t.produce(ctx, batch); err != nil {
			return fmt.Errorf("stopped after %d messages; %s: %w", produced, nextRunText(history.err, len(batch)), err)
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
		batch = append(batch, salvagedLine(m))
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
