package client

import (
	"context"
	"net/http"
)

// Verb is an operation on a lease, for [Client.Settle].
type Verb int

const (
	VerbAck    Verb = iota // see [Client.Ack]
	VerbExtend             // see [Client.Extend]
	VerbNack               // see [Client.Nack]
)

// extend maps each verb to its "extend" query parameter. Empty means omit it.
var extend = [...]string{VerbAck: "", VerbExtend: "true", VerbNack: "0"}

// Ack marks a message as processed, given its [Message.Handle]. It returns [ErrLeaseLost] if the
// lease has expired, in which case the message is redelivered. Acks are persisted asynchronously,
// so a server crash can redeliver a recently acked message.
func (c *Client) Ack(ctx context.Context, topic, handle string) error {
	return c.settle(ctx, topic, handle, VerbAck)
}

// Extend renews a lease for one visibility timeout from now. It returns [ErrLeaseLost] if the lease
// is already gone.
func (c *Client) Extend(ctx context.Context, topic, handle string) error {
	return c.settle(ctx, topic, handle, VerbExtend)
}

// Nack releases a lease so that the message is redelivered immediately. It returns [ErrLeaseLost]
// if the lease is already gone.
func (c *Client) Nack(ctx context.Context, topic, handle string) error {
	return c.settle(ctx, topic, handle, VerbNack)
}

func (c *Client) settle(ctx context.Context, topic, handle string, v Verb) error {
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
func (v Verb) ends() bool { return v != VerbExtend }

func (v Verb) param(q *params) {
	if extend[v] != "" {
		q.add("extend", extend[v])
	}
}
