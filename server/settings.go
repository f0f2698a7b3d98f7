package server

import (
	"math"
	"time"

	"narad/engine"
	"narad/internal/metastore"
	"narad/server/broker"
)

// minPartitions is the minimum partition count that the HTTP API accepts for a new plain topic. The
// engine allows fewer.
const minPartitions = 3

// maxVisibilityMs is the largest visibility timeout, in milliseconds, that fits a [time.Duration].
const maxVisibilityMs = math.MaxInt64 / int64(time.Millisecond)

// settingsRequest holds the settings in a request that creates or changes a topic. Absent and null
// fields are nil.
type settingsRequest struct {
	Partitions    *int64 `json:"partitions"`
	RetentionMs   *int64 `json:"retention_ms"`
	VisibilityMs  *int64 `json:"visibility_timeout_ms"`
	MaxInFlight   *int64 `json:"max_in_flight_per_partition"`
	MaxAckedAhead *int64 `json:"max_acked_ahead_per_partition"`
	DeleteAcked   *bool  `json:"delete_acked"`
	MaxSizeBytes  *int64 `json:"max_size_bytes"`

	Concurrency    *int64          `json:"concurrency"`
	Rate           *engine.Rate    `json:"rate"`
	BurstMs        *int64          `json:"burst_ms"`
	Fair           *bool           `json:"fair"`
	KeyConcurrency *int64          `json:"key_concurrency"`
	KeyRate        *engine.Rate    `json:"key_rate"`
	Weights        *map[string]int `json:"weights"`

	Tracked         *bool    `json:"tracked"`
	Expire          *bool    `json:"expire"`
	BackoffMs       *[]int64 `json:"backoff_ms"`
	MaxDeliveries   *int64   `json:"max_deliveries"`
	DeadLetterTopic *string  `json:"dead_letter_topic"`
	DedupWindowMs   *int64   `json:"dedup_window_ms"`
	DedupRecords    *int64   `json:"dedup_records"`
	DurableLeases   *bool    `json:"durable_leases"`
	Ordered         *bool    `json:"ordered"`
}

// patch returns the settings in the engine's form, and enforces the limits that are specific to the
// HTTP API.
func (q *settingsRequest) patch(d broker.TopicDefaults) (p engine.TopicPatch, err error) {
	if n := q.Partitions; n != nil && (*n < 1 || *n > int64(d.MaxPartitions)) {
		return p, badPartitions(*n, d)
	}
	if ms := q.VisibilityMs; ms != nil && (*ms < 1 || *ms > maxVisibilityMs) {
		return p, badf("visibility_timeout_ms is %d, must be between 1 and %d", *ms, maxVisibilityMs)
	}
	if n := q.MaxSizeBytes; n != nil && *n != 0 && *n < metastore.LowestMaxSize {
		return p, badf("max_size_bytes is %d, must be at least %d (1 MiB), or 0 for no limit",
			*n, metastore.LowestMaxSize)
	}
	p = engine.TopicPatch{
		Partitions:      convert(q.Partitions, clampCount),
		Visibility:      convert(q.VisibilityMs, clampDuration),
		MaxInFlight:     capOf(q.MaxInFlight, d.MaxInFlight),
		MaxAckedAhead:   capOf(q.MaxAckedAhead, d.MaxAckedAhead),
		DeleteAcked:     q.DeleteAcked,
		MaxSizeBytes:    q.MaxSizeBytes,
		Concurrency:     convert(q.Concurrency, clampCount),
		Rate:            q.Rate,
		Burst:           convert(q.BurstMs, clampDuration),
		Fair:            q.Fair,
		KeyConcurrency:  convert(q.KeyConcurrency, clampCount),
		KeyRate:         q.KeyRate,
		Weights:         q.Weights,
		Tracked:         q.Tracked,
		Expire:          q.Expire,
		Backoff:         convert(q.BackoffMs, clampDurations),
		MaxDeliveries:   convert(q.MaxDeliveries, clampCount),
		DeadLetterTopic: q.DeadLetterTopic,
		DedupWindow:     convert(q.DedupWindowMs, clampDuration),
		DedupRecords:    convert(q.DedupRecords, clampCount),
		DurableLeases:   q.DurableLeases,
		Ordered:         q.Ordered,
	}
	p.RetentionMs = q.RetentionMs
	return p, nil
}

func badPartitions(n int64, d broker.TopicDefaults) error {
	return badf("partitions is %d, must be between %d and %d; a tracked topic may have 1 or 2",
		n, minPartitions, d.MaxPartitions)
}

// capOf converts an optional cap, in which 0 means fallback.
func capOf(n *int64, fallback int) *int {
	if n != nil && *n == 0 {
		return &fallback
	}
	return convert(n, clampCount)
}

// clampCount converts n to an int. A value that could overflow, and so become valid, is clamped to
// one that the engine rejects.
func clampCount(n int64) int { return int(min(max(n, -1), math.MaxInt32)) }

// clampDuration is like clampCount, for a number of milliseconds.
func clampDuration(ms int64) time.Duration {
	return time.Duration(min(max(ms, -1), maxVisibilityMs)) * time.Millisecond
}

func clampDurations(ms []int64) (durations []time.Duration) {
	for _, n := range ms {
		durations = append(durations, clampDuration(n))
	}
	return durations
}

// convert applies fn to an optional field.
func convert[From, To any](p *From, fn func(From) To) *To {
	if p == nil {
		return nil
	}
	return new(fn(*p))
}

// valueOr returns the value of an optional field, or fallback if it is absent.
func valueOr[T any](p *T, fallback T) T {
	if p == nil {
		return fallback
	}
	return *p
}

func orZero[T any](p *T) T {
	var zero T
	return valueOr(p, zero)
}
