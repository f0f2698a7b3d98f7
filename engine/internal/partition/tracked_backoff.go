package partition

import (
	"errors"
	"sync/atomic"
	"time"

	"narad/engine/event"
	"narad/engine/private"
	"narad/env"
	"narad/env/vfs"
)

// ledgerBackoff is the wait after a failed spill or forward, and the limit of journalBackoff.
const ledgerBackoff = time.Second

// retryState paces the retries of one kind of background work. Only failing and due may be used
// concurrently.
type retryState struct {
	failing atomic.Bool
	since   env.Instant // when failing was last set
	// at is the env.Instant of the next attempt, or 0 if there is no backoff. due tests for 0
	// explicitly, because an Instant can be negative.
	at atomic.Int64
}

// due reports whether the work may be attempted now.
func (r *retryState) due(t *tracker) bool {
	at := env.Instant(r.at.Load())
	return at == 0 || t.p.shared.env.Now() >= at
}

// postpone sets the time of the next attempt.
func (r *retryState) postpone(t *tracker, d time.Duration) {
	r.at.Store(int64(t.p.shared.env.Now().Add(d)))
}

// note records the outcome of an attempt, and reports the first of a run of failures.
func (r *retryState) note(t *tracker, op event.LedgerOp, err error) {
	sh := t.p.shared
	if err == nil {
		r.at.Store(0) // a flush ignores the backoff, so an attempt can succeed during it
	}
	if vfs.IsNoSpace(err) {
		sh.space.RequestRoom()
	}

	// Errors from a partition that is closing or a topic that is changing are not failures.
	topicChanged := errors.Is(err, private.ErrTopicChanged) || errors.Is(err, private.ErrTopicNotFound)
	failed := IsRefusal(err) && t.p.Phase().HasFiles() && !topicChanged
	wasFailing := r.failing.Swap(failed)
	if failed && !wasFailing {
		r.since = sh.env.Now()
		sh.emit(event.LedgerFailed{Key: t.p.key, Op: op, Err: err})
	}
}
