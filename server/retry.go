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
}

// patch returns the settings for the engine. Values that would overflow are clamped to ones that it
// rejects.
func (q *retryRequest) patch() engine.TopicPatch {
	count := func(n int64) int { return int(min(max(n, -1), math.MaxInt32)) }
	duration := func(ms int64) time.Duration {
		return time.Duration(min(max(ms, -1), maxVisibilityMs)) * time.Millisecond
	}
	backoff := func(ms []int64) (pauses []time.Duration) {
		for _, pause := range ms {
			pauses = append(pauses, duration(pause))
		}
		return pauses
	}
	return engine.TopicPatch{
		Tracked: q.Tracked, Backoff: convert(q.BackoffMs, backoff),
		MaxDeliveries: convert(q.MaxDeliveries, count), DeadLetterTopic: q.DeadLetterTopic,
		DedupWindow: convert(q.DedupWindowMs, duration), DedupRecords: convert(q.DedupRecords, count),
	}
}

// addTo copies the settings to a new topic.
func (q *retryRequest) addTo(spec *engine.TopicSpec) error {
	p := q.patch()
	spec.Tracked, spec.Backoff = orZero(p.Tracked), orZero(p.Backoff)
	spec.MaxDeliveries, spec.DeadLetterTopic = orZero(p.MaxDeliveries), orZero(p.DeadLetterTopic)
	spec.DedupWindow, spec.DedupRecords = orZero(p.DedupWindow), orZero(p.DedupRecords)
	implied := len(spec.Backoff) > 0 || spec.MaxDeliveries != 0 || spec.DedupWindow != 0 || spec.DedupRecords != 0
	if implied && q.Tracked != nil && !*q.Tracked {
		return badf("tracked is false, but every retry setting needs it; leave it out")
	}
	return nil
}

func convert[From, To any](p *From, fn func(From) To) *To {
	if p == nil {
		return nil
	}
	return new(fn(*p))
}

func orZero[T any](p *T) (v T) {
	if p != nil {
		v = *p
	}
	return v
}
