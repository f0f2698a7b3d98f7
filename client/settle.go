package client

import (
	"context"
	"net/http"
	"time"
)

// Verb is an operation on a lease, for [Client.Settle].
type Verb int

const (
	VerbAck    Verb = iota // see [Client.Ack]
	VerbExtend             // see [Client.Extend]
	VerbNack               // see [Client.Nack]
	VerbReject             // see [Client.Reject]
)

// action is a verb with its duration, if it has one.
type action struct {
	verb Verb
	d    *time.Duration
}

// extend maps each verb to its "extend" query parameter. Empty means omit it.
var extend = [...]string{VerbAck: "", VerbExtend: "true", VerbNack: "0", VerbReject: "0"}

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
	return c.settle(ctx, topic, handle, action{VerbExtend, &d})
}

// Nack releases a lease so that the message is redelivered immediately. In a tracked topic it
// counts as a failure, and the topic's backoff and delivery limit apply. Nack returns
// [ErrLeaseLost] if the lease is already gone.
func (c *Client) Nack(ctx context.Context, topic, handle string) error {
	return c.settle(ctx, topic, handle, action{verb: VerbNack})
}

// NackAfter is like [Client.Nack], but the message waits for d instead of the topic's backoff. It
// needs a tracked topic.
func (c *Client) NackAfter(ctx context.Context, topic, handle string, d time.Duration) error {
	return c.settle(ctx, topic, handle, action{VerbNack, &d})
}

// Reject sends a message to the dead-letter topic at once. If the topic has none, it returns
// [ErrExists] and the lease stays live.
func (c *Client) Reject(ctx context.Context, topic, handle string) error {
	return c.settle(ctx, topic, handle, action{verb: VerbReject})
}

func (c *Client) settle(ctx context.Context, topic, handle string, v action) error {
	var q params
	q.add("receipt_handle", handle)
	v.param(&q)
	op := call{
		method: http.MethodPost, path: topicPath(topic, "/ack"), query: q.String(),
		want: http.StatusNoContent,
	}
	if v.ends() {
		op.mayBeDone, op.provesDone = mayBeSettled, isGone
	}
	_, err := c.do(ctx, op)
	return err
}

// ends reports whether v ends the lease.
func (v action) ends() bool { return v.verb != VerbExtend }

func (v action) param(q *params) {
	if extend[v.verb] != "" {
		q.add("extend", extend[v.verb])
	}
	if v.verb == VerbReject {
		q.add("dead", "true")
	}
	switch {
	case v.d == nil:
	case v.verb == VerbExtend:
		q.add("visibility", v.d.String())
	default: // the server rejects it unless the verb is VerbNack
		q.add("delay", v.d.String())
	}
}
