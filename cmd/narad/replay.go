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

// peekEvery is how often a look with sub polls for new records.
const peekEvery = 500 * time.Millisecond

// startPoint is where to start reading a partition.
type startPoint struct {
	newest, unacked bool
	offset          int64 // -1: the oldest record
}

// startOf parses "oldest", "unacked", "newest" or an offset. An offset is only allowed for a single
// partition.
func startOf(text string, onePartition bool) (startPoint, error) {
	switch text {
	case "oldest":
		return startPoint{offset: -1}, nil
	case "unacked":
		return startPoint{unacked: true}, nil
	case "newest":
		return startPoint{newest: true}, nil
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil || n < 0 {
		return startPoint{}, usagef("--from is %q, but must be oldest, unacked, newest or an offset", text)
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
	if s.unacked {
		return max(orZero(p.Backlog).FirstUnconsumed, p.Oldest)
	}
	return max(s.offset, p.Oldest)
}

func (a *app) replayCommand() *cobra.Command {
	var partition int
	var from string
	var to int64
	var raw bool
	cmd := &cobra.Command{
		Use:   "replay TOPIC --partition N",
		Short: "Read a partition's messages without consuming them",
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
			r := replayer{app: a, client: c, topic: names[0], raw: raw}
			return r.replay(ctx, partition, start, given(cmd.Flags(), "to", to))
		},
	}
	f := cmd.Flags()
	f.IntVar(&partition, "partition", 0, "partition to read (required)")
	f.StringVar(&from, "from", "oldest", "first message: oldest, unacked, newest or an offset")
	f.Int64Var(&to, "to", 0, "stop before this offset (default: the current end of the partition)")
	f.BoolVar(&raw, "raw", false, rawUsage)
	return cmd
}

// replayer reads records of a topic without consuming them.
type replayer struct {
	app        *app
	client     *client.Client
	topic      string
	raw        bool
	limit      int // maximum number of records to print; 0 for all
	printed    int
	unreadable int
}

// partition returns the state of a partition, or an error if it is unavailable.
func (r *replayer) partition(ctx context.Context, index int) (client.PartitionStats, error) {
	t, err := r.client.Topic(ctx, r.topic)
	if err != nil {
		return client.PartitionStats{}, err
	}
	for _, p := range t.PartitionStats {
		if p.Index != index {
			continue
		}
		if p.Status != "ok" {
			return p, fmt.Errorf("partition %d of %s is %s", index, r.topic, partitionState(t, p))
		}
		return p, nil
	}
	return client.PartitionStats{}, noPartition(t, index)
}

func noPartition(t client.Topic, index int) error {
	return fmt.Errorf("topic %s has no partition %d: it has partitions 0 to %d",
		t.Name, index, t.Partitions-1)
}

// replay prints a partition from start up to the offset to, or to its current end if to is nil.
func (r *replayer) replay(ctx context.Context, index int, start startPoint, to *int64) error {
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
func (r *replayer) read(
	ctx context.Context, p client.PartitionStats, offset, end int64,
) (int64, error) {
	for offset < end && !r.limitReached() {
		m, err := r.client.Replay(ctx, r.topic, p.Index, offset)
		switch {
		case ctx.Err() != nil:
			return offset, nil
		case errors.Is(err, client.ErrEmpty):
			return offset, nil
		case fieldsOf(err).Next > offset:
			offset = fieldsOf(err).Next
			continue
		case errors.Is(err, client.ErrOffsetGone):
			if offset, err = r.skipUnreadable(ctx, p.Index, offset); err != nil {
				return offset, err
			}
			continue
		case err != nil:
			return offset, err
		}
		if err := r.app.printUntilInterrupt(ctx, m, r.raw); err != nil {
			return offset, err
		}
		r.printed++
		offset = m.Offset + 1
	}
	return offset, nil
}

// skipUnreadable returns where to continue after an unreadable offset: the oldest record if
// retention removed it, otherwise the next offset.
func (r *replayer) skipUnreadable(ctx context.Context, index int, offset int64) (int64, error) {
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

func (r *replayer) limitReached() bool { return r.limit > 0 && r.printed >= r.limit }

// peek prints existing and newly arriving records without consuming them.
func (s *subscription) peek(ctx context.Context, start startPoint) error {
	k := &peeker{
		replayer: replayer{app: s.app, client: s.client, topic: s.topic, raw: s.raw, limit: s.count},
		sub:      s,
		start:    start,
		next:     map[int]int64{},
	}
	for ctx.Err() == nil {
		err := s.retry(ctx, func() error { return k.round(ctx) })
		if err != nil || k.limitReached() {
			return untilDone(ctx, err)
		}
		sleep(ctx, peekEvery)
	}
	return nil
}

// peeker follows a topic's partitions for a look with sub.
type peeker struct {
	replayer
	sub     *subscription
	start   startPoint    // for a partition that is not in next yet
	topicID string        // the incarnation that next refers to
	next    map[int]int64 // by partition: the next offset to read
}

// round prints the records that have arrived since the last round.
func (k *peeker) round(ctx context.Context) error {
	t, err := k.client.Topic(ctx, k.topic)
	if err != nil {
		return err
	}
	k.sub.reached = true
	only := k.sub.partition
	if only != nil && *only >= t.Partitions {
		return noPartition(t, *only)
	}

	// Offsets restart at 0 in a new incarnation.
	if k.topicID != "" && k.topicID != t.ID {
		k.app.note("topic %s was purged or recreated; continuing from its first message", k.topic)
		k.start = startPoint{}
		clear(k.next)
	}
	k.topicID = t.ID

	for _, p := range t.PartitionStats {
		wanted := only == nil || p.Index == *only
		if !wanted || p.Status != "ok" {
			continue
		}
		offset, known := k.next[p.Index]
		if !known {
			offset = k.start.in(p)
		}
		// Keep the position even after an error, so that a retry prints nothing twice.
		k.next[p.Index], err = k.read(ctx, p, max(offset, p.Oldest), p.HighWatermark)
		if err != nil {
			return err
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

// sleep sleeps for d, or until ctx is done.
func sleep(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}
