package fanout

import (
	"errors"
	"time"

	"narad/env"
)

// Backoff doubles from minBackoff to maxBackoff. Brief failures are normal, because nodes learn of
// a new link or owner at slightly different times.
const (
	minBackoff  = 20 * time.Millisecond
	maxBackoff  = time.Second
	reportAfter = 3 * time.Second
)

// backoff spaces out retries during a run of failures.
type backoff struct {
	until    env.Instant // earliest next attempt
	delay    time.Duration
	since    env.Instant // the first failure
	reported bool
}

// note records an attempt's result. It returns true once per run of failures, after reportAfter.
func (b *backoff) note(now env.Instant, err error) (report bool) {
	if err == nil {
		*b = backoff{}
		return false
	}
	if b.delay == 0 {
		b.since = now
	}
	b.delay = min(max(2*b.delay, minBackoff), maxBackoff)
	b.until = now.Add(b.delay)
	if retry, ok := errors.AsType[*RetryError](err); ok {
		b.until = now.Add(retry.After)
	}
	report = !b.reported && now.Sub(b.since) >= reportAfter
	if report {
		b.reported = true
	}
	return report
}
