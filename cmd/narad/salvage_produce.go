package main

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"

	"narad/client"
	"narad/server/backup"
	"narad/server/backup/messagefile"
	"narad/server/offline/salvage"
)

// stillHas reports whether the topic still stores this very message, as it may if the directory is
// a former volume of the cluster. When in doubt, it reports false.
func stillHas(ctx context.Context, c *client.Client, t client.Topic, m salvage.Message) bool {
	retains := func(p client.PartitionStats) bool {
		return p.Index == int(m.Partition) && p.Oldest <= m.Offset && m.Offset < p.Next
	}
	if m.Topic != t.Name || !slices.ContainsFunc(t.PartitionStats, retains) {
		return false
	}
	stored, err := c.Replay(ctx, t.Name, int(m.Partition), m.Offset)
	return err == nil && stored.Time.Unix() == m.StoredMs/1000 && (m.ID == "" || stored.ID == m.ID) &&
		bytes.Equal(stored.Key, m.Key) && bytes.Equal(stored.Payload, m.Payload)
}

// checkTarget reads all messages before any is produced, so that none stops a run halfway.
func (s *salvager) checkTarget(ctx context.Context, t *backup.Target) error {
	if t.FanoutDelayMs > 0 {
		return fmt.Errorf("%s; run: %s", delayChildText(s.to, t.Parent), s.commandFor(s.reader.Topic, t.Parent))
	}
	if n := reportOf(t.Topic).Unavailable; n > 0 && (t.Ordered || t.Replicas > 1) {
		return fmt.Errorf("%d partitions of %s are unavailable: wait until the cluster is healthy", n, s.to)
	}
	topics := map[string]bool{}
	var losses backup.Losses
	gaps := gapWarnings{salvager: s, toOrdered: t.Ordered}
	_, err := s.read(func(m salvage.Message) error {
		topics[m.Topic] = true
		gaps.check(m)
		return t.Check(ctx, salvagedLine(m), &losses)
	})
	if len(topics) > 1 {
		return fmt.Errorf("the messages come from the topics %q: choose one with --topic",
			slices.Sorted(maps.Keys(topics)))
	}
	if err == nil {
		t.NoteLosses(losses)
	}
	return err
}

func (s *salvager) produce(ctx context.Context) error {
	cluster, err := s.targetCluster(backup.DefaultWait)
	if err != nil {
		return err
	}
	t, err := cluster.OpenTarget(ctx, s.to)
	if err != nil {
		return err
	}
	replays, err := s.client() // unlike t's client it retries, since a failure causes a repeat
	if err != nil {
		return err
	}
	if err := s.checkTarget(ctx, t); err != nil {
		return fmt.Errorf("nothing was produced, because %w", err)
	}
	history := s.openHistory(t.ID)
	defer history.close()

	var sum salvage.Counts
	missing := func(add func(*messagefile.Line, int64) error) (err error) {
		var present int64
		var text bytes.Buffer
		sum, err = s.read(func(m salvage.Message) error {
			if history.skip(m) {
				return nil
			}
			if stillHas(ctx, replays, t.Topic, m) {
				present++
				return nil
			}
			history.add(m)
			line := salvagedLine(m)
			text.Reset()
			if err := line.WriteLine(&text); err != nil {
				return err
			}
			return add(line, int64(text.Len()))
		})
		sum.Present += present
		return err
	}
	produced := 0
	err = backup.InBatches(missing, func(lines []*messagefile.Line) error {
		if err := t.Store(ctx, lines); err != nil {
			return fmt.Errorf("stopped after %d messages; %s: %w",
				produced, backup.NextRunText(history.err, len(lines)), err)
		}
		history.commit()
		produced += len(lines)
		return nil
	})
	if err != nil {
		return err
	}
	return s.print("produced %d messages to %s; %s\n", produced, s.to, skippedText(sum))
}
