package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	"narad/client"
)

// peekEvery is how often sub --peek polls for new records.
const peekEvery = 500 * time.Millisecond

// startPoint is where to start reading a partition.
type startPoint struct {
	newest bool
	offset int64 // -1: the oldest record
}

// startOf parses "oldest", "newest" or an offset. An offset is only allowed for a single partition.
func startOf(text string, onePartition bool) (startPoint, error) {
	switch text {
	case "oldest":
		return startPoint{offset: -1}, nil
	case "newest":
		return startPoint{newest: true}, nil
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil || n < 0 {
		return startPoint{}, usagef("--from is %q, but must be oldest, newest or an offset", text)
	}
	if !onePartition {
		return startPoint{}, usagef("an offset in --from needs --partition")
	}
	return startPoint{offset: n}, nil
}

// in resolves s to an offset in partition p.
func (s startPoint) in(p client.PartitionStats) int64 {
	if s.newest {
		return p.HighWatermark
	}
	return max(s.offset, p.Oldest)
}

func (a *app) replayCommand() *cobra.Command {
	var partition int
	var from string
	var to int64
	var raw bool
	cmd := &cobra.Command{
		Use: "replay TOPIC --partition N", Short: "Read a partition's messages without consuming them",
		Long: `Read a partition's messages from --from up to --to without consuming them. Messages removed by
retention are skipped. Unreadable ones are reported and skipped, and the exit status is then 1.`,
		Args: args(1, 1, "the name of one topic"),
		RunE: func(cmd *cobra.Command, names []string) error {
			if !cmd.Flags().Changed("partition") {
				return usagef("replay needs --partition")
			}
			start, err := startOf(from, true)
			if err != nil {
				return err
			}
			c, err := a.client()
			if err != nil {
				return err
			}
			ctx, stop := untilInterrupt(cmd.Context())
			defer stop()
			r := reading{app: a, client: c, topic: names[0], raw: raw}
			return r.replay(ctx, partition, start, given(cmd.Flags(), "to", to))
		},
	}
	f := cmd.Flags()
	f.IntVar(&partition, "partition", 0, "partition to read (required)")
	f.StringVar(&from, "from", "oldest", "first message: oldest, newest or an offset")
	f.Int64Var(&to, "to", 0, "stop before this offset (default: the current end of the partition)")
	f.BoolVar(&raw, "raw", false, rawUsage)
	return cmd
}

// reading reads records of a topic without consuming them.
type reading struct {
	app        *app
	client     *client.Client
	topic      string
	raw        bool
	limit      int // maximum number of records to print; 0 for all
	printed    int
	unreadable int
}

// partition returns the state of a partition, or an error if it is unavailable.
func (r *reading) partition(ctx context.Context, index int) (client.PartitionStats, error) {
	t, err := r.client.Topic(ctx, r.topic)
	if err != nil {
		return client.PartitionStats{}, err
	}
	for _, p := range t.PartitionStats {
		switch {
		case p.Index != index:
		case p.Status != "ok":
			return p, fmt.Errorf("partition %d of %s is %s", index, r.topic, partitionState(t, p))
		default:
			return p, nil
		}
	}
	return client.PartitionStats{}, noPartition(t, index)
}

func noPartition(t client.Topic, index int) error {
	return fmt.Errorf("topic %s has no partition %d: it has partitions 0 to %d",
		t.Name, index, t.Partitions-1)
}

func (r *reading) replay(ctx context.Context, index int, start startPoint, to *int64) error {
	p, err := r.partition(ctx, index)
	if err != nil {
		return err
	}
	end := p.HighWatermark
	if to != nil {
		end = min(end, *to)
	}
	if _, err := r.read(ctx, p, start.in(p), end); err != nil {
		return err
	}
	if r.unreadable > 0 {
		return fmt.Errorf("%s could not be read", english.Plural(r.unreadable, "record", ""))
	}
	return nil
}

// read prints the records in [offset, end) and returns the next offset to read.
func (r *reading) read(ctx context.Context, p client.PartitionStats, offset, end int64) (int64, error) {
	for offset < end && !r.limitReached() {
		m, err := r.client.Replay(ctx, r.topic, p.Index, offset)
		switch {
		case ctx.Err() != nil:
			return offset, nil
		case errors.Is(err, client.ErrEmpty):
			return offset, nil
		case errors.Is(err, client.ErrOffsetGone):
			if offset, err = r.skipUnreadable(ctx, p.Index, offset); err != nil {
				return offset, err
			}
			continue
		case err != nil:
			return offset, err
		}
		if err := r.app.printMessage(m, r.raw); err != nil {
			return offset, err
		}
		r.printed++
		offset = m.Offset + 1
	}
	return offset, nil
}

// skipUnreadable returns where to continue after an unreadable offset: the oldest record if
// retention removed it, otherwise the next offset.
func (r *reading) skipUnreadable(ctx context.Context, index int, offset int64) (int64, error) {
	p, err := r.partition(ctx, index)
	if err != nil {
		return offset, err
	}
	if p.Oldest > offset {
		return p.Oldest, nil
	}
	r.unreadable++
	r.app.note("[p%d @%d] cannot be read", index, offset)
	return offset + 1, nil
}

func (r *reading) limitReached() bool { return r.limit > 0 && r.printed >= r.limit }

// peek prints existing and newly arriving records without consuming them.
func (s *subscription) peek(ctx context.Context, start startPoint) error {
	r := reading{app: s.app, client: s.client, topic: s.topic, raw: s.raw, limit: s.count}
	id, next := "", map[int]int64{}
	round := func() error {
		t, err := s.client.Topic(ctx, s.topic)
		if err != nil {
			return err
		}
		s.reached = true
		if s.partition != nil && *s.partition >= t.Partitions {
			return noPartition(t, *s.partition)
		}
		if id != "" && id != t.ID {
			s.app.note("topic %s was purged or recreated; continuing from its first message", s.topic)
			start, next = startPoint{}, map[int]int64{}
		}
		id = t.ID
		for _, p := range t.PartitionStats {
			if s.partition != nil && p.Index != *s.partition || p.Status != "ok" {
				continue
			}
			offset, known := next[p.Index]
			if !known {
				offset = start.in(p)
			}
			if next[p.Index], err = r.read(ctx, p, max(offset, p.Oldest), p.HighWatermark); err != nil {
				return err
			}
		}
		return nil
	}
	for ; ctx.Err() == nil; pause(ctx, peekEvery) {
		if err := s.persist(ctx, round); err != nil || r.limitReached() {
			return untilDone(ctx, err)
		}
	}
	return nil
}

// untilDone returns err, or nil if ctx is done, in which case the interrupt caused the error.
func untilDone(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

func pause(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}
