package client

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"time"
)

// Verb is an operation on a lease, for [Client.Settle].
type Verb int

const (
	VerbAck     Verb = iota // see [Client.Ack]
	VerbExtend              // see [Client.Extend]
	VerbNack                // see [Client.Nack]
	VerbReject              // see [Client.Reject]
	VerbRelease             // see [Client.Release]
)

// action is a verb with its optional arguments.
type action struct {
	verb Verb
	// d is the new lease length for VerbExtend, and otherwise the delay before the redelivery. If
	// it is nil, the topic's settings apply.
	d    *time.Duration
	text string // why the message failed; a release keeps it only in case it is refused
	// keepPlace makes VerbRelease leave the message ahead of those that came after it.
	keepPlace bool
	crashed   bool // for VerbNack; see ErrCrashed
}

// extendParam maps each verb to its "extend" query parameter. Empty means omit it.
var extendParam = [...]string{
	VerbAck: "", VerbExtend: "true", VerbNack: "0", VerbReject: "0", VerbRelease: "release",
}

// Ack marks a message as processed, given its [Message.Handle]. It returns [ErrLeaseLost] if the
// lease has expired, in which case the message is redelivered. Acks are persisted asynchronously,
// so a server crash can redeliver a recently acked message.
func (c *Client) Ack(ctx context.Context, topic, handle string) error {
	return c.settle(ctx, topic, handle, action{verb: VerbAck})
}

// Extend renews a lease for one visibility timeout from now, or in a tracked topic for as long as
// its consume asked for. It returns [ErrLeaseLost] if the lease is already gone.
func (c *Client) Extend(ctx context.Context, topic, handle string) error {
	return c.settle(ctx, topic, handle, action{verb: VerbExtend})
}

// ExtendFor is like [Client.Extend], but the lease expires d from now: 1 ms to 12 h. It needs a
// tracked topic.
func (c *Client) ExtendFor(ctx context.Context, topic, handle string, d time.Duration) error {
	return c.settle(ctx, topic, handle, action{verb: VerbExtend, d: &d})
}

// Nack releases a lease so that the message is redelivered immediately. In a tracked topic it
// counts as a failure, and the topic's backoff and delivery limit apply. Nack returns
// [ErrLeaseLost] if the lease is already gone.
func (c *Client) Nack(ctx context.Context, topic, handle string) error {
	return c.settle(ctx, topic, handle, action{verb: VerbNack})
}

// NackAfter is like [Client.Nack], but the message waits for d instead of the topic's backoff. It
// needs a tracked topic. If d is refused, as in [Client.ReleaseAfter], the lease stays.
func (c *Client) NackAfter(ctx context.Context, topic, handle string, d time.Duration) error {
	return c.settle(ctx, topic, handle, action{verb: VerbNack, d: &d})
}

// Reject sends a message to the dead-letter topic at once. If the topic has none, it returns
// [ErrExists] and the lease stays live.
func (c *Client) Reject(ctx context.Context, topic, handle string) error {
	return c.settle(ctx, topic, handle, action{verb: VerbReject})
}

// Fail is like [Client.Nack], and says why. The text of cause becomes the message's
// [OpenMessage.LastError] or [DeadLetter.Error]; above 256 bytes, it loses its middle. Fail is like
// [Client.Reject] if cause wraps [ErrReject], like [Client.ReleaseAfter] if it wraps the result of
// [Later], and like [Client.NackAfter] if it wraps that of [RetryAfter]. If cause wraps
// [ErrCrashed], Fail reports a crash.
func (c *Client) Fail(ctx context.Context, topic, handle string, cause error) error {
	return c.settle(ctx, topic, handle, failure(cause))
}

// maxError is the size in bytes to which the server shortens an error text.
const maxError = 256

// failure returns the action for a message that has failed because of cause, which may be nil.
func failure(cause error) action {
	a := action{verb: VerbNack}
	if cause != nil {
		a.text = strings.ToValidUTF8(cause.Error(), "\uFFFD")
	}
	if n := len(a.text); n > 2*maxError { // the server keeps less than this of each end
		a.text = strings.ToValidUTF8(a.text[:maxError]+a.text[n-maxError:], "") // drops split characters
	}

	backoff, hasBackoff := errors.AsType[retryAfterError](cause)
	delay, later := errors.AsType[laterError](cause)
	switch {
	case errors.Is(cause, ErrReject):
		a.verb = VerbReject
	case later:
		a.verb, a.d = VerbRelease, new(time.Duration(delay))
	case hasBackoff:
		a.d = new(max(time.Duration(backoff), 0))
	}
	a.crashed = a.verb == VerbNack && errors.Is(cause, ErrCrashed)
	return a
}

// Release ends a lease without counting a failure, for a consumer that has not tried the message or
// was interrupted. The message is available at once; in a tracked topic it goes behind those that
// are already due. Release returns [ErrLeaseLost] if the lease is already gone.
func (c *Client) Release(ctx context.Context, topic, handle string) error {
	return c.settle(ctx, topic, handle, action{verb: VerbRelease})
}

// ReleaseAfter is like [Client.Release], but the message waits for d. It needs a tracked topic, and
// d must be at most a year, and with [Retry.Expire] less than the retention. If d is refused, the
// lease stays.
func (c *Client) ReleaseAfter(ctx context.Context, topic, handle string, d time.Duration) error {
	return c.settle(ctx, topic, handle, action{verb: VerbRelease, d: &d})
}

// settle applies an action to one lease.
func (c *Client) settle(ctx context.Context, topic, handle string, v action) error {
	op := settleCall(topic, handle, v)
	op.extra = c.settleRetryOf(topic)
	return c.doSettle(ctx, op, newLeaseItem(topic, handle, v))
}

// settleRetry allows the calls on a tracked topic's leases further attempts. If an ack is given up
// there, the finished job counts as a failure, and in an ordered topic holds up its key until then.
type settleRetry struct {
	gaveUp atomic.Pointer[time.Time] // when a call last ran out of time
}

// allows reports whether a call that first failed at the given time may try again. Once one has run
// out of time, none may for as long again, or a worker would wait that long for each message of its
// batch. r may be nil.
func (r *settleRetry) allows(failedAt time.Time) bool {
	if r == nil {
		return false
	}
	if time.Since(failedAt) >= retryTime {
		r.gaveUp.Store(new(time.Now()))
	}
	gaveUp := r.gaveUp.Load()
	return gaveUp == nil || time.Since(*gaveUp) >= retryTime
}

func (c *Client) settleRetryOf(topic string) *settleRetry {
	v, _ := c.settleRetries.Load(topic)
	r, _ := v.(*settleRetry)
	return r
}

// noteDeliveries learns from a consume whether its topic is tracked.
func (c *Client) noteDeliveries(ms []Message) {
	tracked := len(ms) > 0 && ms[0].DeliveryCount > 0
	if tracked && !c.fixedAttempts && c.settleRetryOf(ms[0].Topic) == nil {
		c.settleRetries.Store(strings.Clone(ms[0].Topic), new(settleRetry))
	}
}

// doSettle runs op, which may share its first attempt as it unless that is nil.
func (c *Client) doSettle(ctx context.Context, op call, it item) (err error) {
	if it == nil || ctx.Err() != nil {
		_, err = c.do(ctx, op)
	} else {
		_, err = c.doShared(ctx, it, func() call { return op })
	}
	return err
}

func settleCall(topic, handle string, v action) call {
	var q params
	q.add("receipt_handle", handle)
	v.addParams(&q)
	op := call{
		method: http.MethodPost, path: topicPath(topic, "/ack"), query: q.String(),
		want: http.StatusNoContent, onLease: true,
	}
	if v.ends() {
		// If a retry finds the lease gone, the attempt whose outcome is unknown probably ended it.
		op.mayBeDone = mayBeSettled
		op.provesDone = isGone
	}
	return op
}

// ends reports whether v ends the lease.
func (v action) ends() bool { return v.verb != VerbExtend }

// addParams encodes v for the ack route, which serves all verbs.
func (v action) addParams(q *params) {
	if extendParam[v.verb] != "" {
		q.add("extend", extendParam[v.verb])
	}
	if v.verb == VerbReject {
		q.add("dead", "true")
	}
	if v.keepPlace {
		q.add("keep_place", "true")
	}
	if v.crashed {
		q.add("crashed", "true")
	}
	if v.text != "" && v.verb != VerbRelease {
		q.add("error", v.text)
	}
	switch {
	case v.d == nil:
	case v.verb == VerbExtend:
		q.add("visibility", v.d.String())
	default: // the server rejects it unless the verb is VerbNack or VerbRelease
		q.add("delay", v.d.String())
	}
}
