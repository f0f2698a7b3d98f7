package server

import (
	"math"
	"time"

	"narad/engine"
)

// retryRequest holds the retry settings in a request that creates or changes a topic. Absent and
// null fields are nil.
type retryRequest struct {
	Tracked         *bool    `json:"tracked"`
	BackoffMs       *[]int64 `json:"backoff_ms"`
	MaxDeliveries   *int64   `json:"max_deliveries"`
	DeadLetterTopic *string  `json:"dead_letter_topic"`
	DedupWindowMs   *int64   `json:"dedup_window_ms"`
	DedupRecords    *int64   `json:"dedup_records"`
	DurableLeases   *bool    `json:"durable_leases"`
	Ordered         *bool    `json:"ordered"`
}

// retryPatch returns the settings in the engine's form.
func (q *retryRequest) retryPatch() engine.TopicPatch {
	return engine.TopicPatch{
		Tracked:         q.Tracked,
		Backoff:         convert(q.BackoffMs, clampDurations),
		MaxDeliveries:   convert(q.MaxDeliveries, clampCount),
		DeadLetterTopic: q.DeadLetterTopic,
		DedupWindow:     convert(q.DedupWindowMs, clampDuration),
		DedupRecords:    convert(q.DedupRecords, clampCount),
		DurableLeases:   q.DurableLeases,
		Ordered:         q.Ordered,
	}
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

// addTo copies the settings to a new topic.
func (q *retryRequest) addTo(spec *engine.TopicSpec) error {
	p := q.retryPatch()
	spec.Tracked = orZero(p.Tracked)
	spec.Backoff = orZero(p.Backoff)
	spec.MaxDeliveries = orZero(p.MaxDeliveries)
	spec.DeadLetterTopic = orZero(p.DeadLetterTopic)
	spec.DedupWindow = orZero(p.DedupWindow)
	spec.DedupRecords = orZero(p.DedupRecords)
	spec.DurableLeases = orZero(p.DurableLeases)
	spec.Ordered = orZero(p.Ordered)

	// A TopicSpec cannot tell "tracked": false from an absent field, so the engine would miss this.
	needsTracking := len(spec.Backoff) > 0 || spec.MaxDeliveries != 0 ||
		spec.DedupWindow != 0 || spec.DedupRecords != 0 || spec.DurableLeases || spec.Ordered
	refusesTracking := q.Tracked != nil && !*q.Tracked
	if needsTracking && refusesTracking {
		return badf("tracked is false, but every retry setting needs it; leave it out")
	}
	if spec.Ordered && !valueOr(q.DurableLeases, true) {
		return badf("durable_leases is false, but ordered needs it; leave it out")
	}
	return nil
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
