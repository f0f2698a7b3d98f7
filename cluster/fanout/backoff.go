package fanout

import (
	"errors"
	"time"

	"narad/env"
)

// The pause after a failure doubles from pauseLeast to pauseMost. Short failures are normal: a node
// learns of a new link or owner a moment after another one.
const (
	pauseLeast = 20 * time.Millisecond
	pauseMost  = time.Second
	tellAfter  = 3 * time.Second
)

// backoff spaces the attempts during a run of failures.
type backoff struct {
	until env.Instant // of the pause
	pause time.Duration
	since env.Instant // the first failure
	told  bool
}

// note takes the result of an attempt. It returns true once, when the failures are worth a report.
func (b *backoff) note(now env.Instant, err error) (tell bool) {
	if err == nil {
		*b = backoff{}
		return false
	}
	if b.pause == 0 {
		b.since = now
	}
	b.pause = min(max(2*b.pause, pauseLeast), pauseMost)
	b.until = now.Add(b.pause)
	if retry, ok := errors.AsType[*RetryError](err); ok {
		b.until = now.Add(retry.After)
	}
	tell = !b.told && now.Sub(b.since) >= tellAfter
	b.told = b.told || tell
	return tell
}
