package client

import (
	"cmp"
	"context"
	"errors"
	"time"
)

// maxSettle is the maximum number of handles in one request.
const maxSettle = 100

// Settle applies v to many of a topic's leases, up to 100 per request. It returns one error per
// handle, in order, with nil for success. The errors are as for the method that v stands for.
func (c *Client) Settle(ctx context.Context, topic string, v Verb, handles []string) []error {
	return c.settleAll(ctx, topic, action{verb: v}, handles)
}

// SettleFor is like [Client.Settle] for [Client.ExtendFor], with VerbExtend, and for
// [Client.NackAfter] and [Client.ReleaseAfter], with VerbNack and VerbRelease.
func (c *Client) SettleFor(
	ctx context.Context, topic string, v Verb, d time.Duration, handles []string,
) []error {
	return c.settleAll(ctx, topic, action{verb: v, d: &d}, handles)
}

// FailAll is like [Client.Settle] for [Client.Fail].
func (c *Client) FailAll(ctx context.Context, topic string, cause error, handles []string) []error {
	return c.settleAll(ctx, topic, failure(cause), handles)
}

func (c *Client) settleAll(ctx context.Context, topic string, v action, handles []string) []error {
	errs := make([]error, len(handles))
	for from := 0; from < len(handles); from += maxSettle {
		to := min(from+maxSettle, len(handles))
		c.settleSome(ctx, topic, v, handles[from:to], errs[from:to])
	}
	return errs
}

// settleSome applies v to one request's worth of handles, retrying those that fail transiently.
func (c *Client) settleSome(
	ctx context.Context, topic string, v action, handles []string, errs []error,
) {
	open := make([]int, len(handles)) // indexes of handles that are still unresolved
	for i := range open {
		open[i] = i
	}
	// For each handle, these have the same meaning as in Client.do.
	mayBeDone := make([]bool, len(handles))
	uncertain := make([]bool, len(handles))

	var failed *node
	var failedAt time.Time // of the first attempt
	for attempt := 1; ; attempt++ {
		sent := make([]string, len(open))
		for k, i := range open {
			sent[k] = handles[i]
		}
		n := c.pick(failed)
		for k, err := range c.applyOnce(ctx, n, topic, v, sent, attempt < c.opts.Attempts) {
			errs[open[k]] = err
		}
		failed = n

		var again []int
		backoff := time.Duration(0)
		for _, i := range open {
			var e *Error
			if !errors.As(errs[i], &e) {
				continue
			}
			e.uncertain = e.uncertain || uncertain[i]
			uncertain[i] = !e.NotDone()
			if v.ends() && mayBeDone[i] && isGone(e) {
				errs[i] = nil // an earlier attempt ended the lease
			} else if retryable(e) {
				mayBeDone[i] = mayBeDone[i] || mayBeSettled(e)
				again = append(again, i)
				backoff = max(backoff, c.retryDelay(&call{onLease: true}, attempt, e))
			}
		}

		open = again
		if len(open) == 0 {
			return
		}
		failedAt = cmp.Or(failedAt, time.Now())
		exhausted := attempt >= c.opts.Attempts && !c.settleRetryOf(topic).allows(failedAt)
		if exhausted || !sleep(ctx, backoff) {
			return
		}
	}
}
