package server

import (
	"fmt"
	"math"
	"time"

	"narad/engine"
	"narad/internal/metastore"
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

// mayDeadLetter requires the grants for the dead-letter topic that a request names, if any. The
// link reads the source and writes to the target. Both grants are checked before the target is
// looked at, so that the response does not reveal whether it exists.
func (x *exchange) mayDeadLetter(source string, q *retryRequest) error {
	target := orZero(q.DeadLetterTopic)
	if target == "" {
		return nil
	}
	return x.require(func(s *metastore.State) error {
		switch t, found := s.Topic(target); {
		case !x.mayIn(s, ActionConsume, source):
			return x.forbidden(ActionConsume, source)
		case !x.mayIn(s, ActionProduce, target):
			return x.forbidden(ActionProduce, target)
		case found && !t.Tracked && !x.mayIn(s, ActionManage, target):
			return denied(fmt.Sprintf("the dead-letter topic %q is not tracked, and user %q may not change it; "+
				"ask its owner or an admin to set tracked", target, x.user))
		}
		return nil
	})
}
