package httpfront

import (
	"context"
	"net/http"
	"time"

	"narad/server/broker"
	"narad/server/internal/plainhttp"
)

// Exchange is the part of a request and its response that is the same in every protocol. It
// implements [broker.Client]. A front embeds it in its own exchange, and may reuse it after End. It
// is not safe for concurrent use.
type Exchange struct {
	broker *broker.Broker
	opts   *Options
	call   *broker.Call
	w      http.ResponseWriter
	r      *http.Request
	conn   *broker.Conn

	in   int64     // body bytes read
	held []*[]byte // buffers to release at the end
}

// Begin starts an exchange. o must have its defaults, and w must be the writer that the handler was
// given. The caller then begins call, to which the exchange charges its memory.
func (x *Exchange) Begin(
	b *broker.Broker, o *Options, call *broker.Call, w http.ResponseWriter, r *http.Request,
) {
	x.broker, x.opts, x.call = b, o, call
	x.w, x.r, x.conn = w, r, ConnOf(r)
}

// End releases the exchange's buffers and resets it.
func (x *Exchange) End() {
	x.releaseBuffers()
	*x = Exchange{held: x.held} // held is empty; keep its capacity
}

// Conn returns the request's connection, or nil if it did not come through [Serve].
func (x *Exchange) Conn() *broker.Conn { return x.conn }

// BytesRead returns the size of the body, once it has been read.
func (x *Exchange) BytesRead() int64 { return x.in }

// Detach implements [broker.Client]: it moves the request off the event loop. Call it before
// anything that may wait or compute for long, unless that reads the body, writes the response or
// waits on the request's context.
func (x *Exchange) Detach() {
	if a, ok := x.w.(*plainhttp.Response); ok {
		a.Detach()
	}
}

// Parking implements [broker.Client].
func (x *Exchange) Parking() {
	if a, ok := x.w.(*plainhttp.Response); ok {
		a.AwaitCommit()
	}
}

// Context implements [broker.Client].
func (x *Exchange) Context() context.Context { return x.r.Context() }

// Disconnected reports whether the client has disconnected.
func (x *Exchange) Disconnected() bool { return x.r.Context().Err() != nil }

// HungUp implements [broker.Client].
func (x *Exchange) HungUp() bool { return x.Disconnected() || x.peer().HungUp }

// Delayed implements [broker.Client]. It extends the body's read deadline.
func (x *Exchange) Delayed(d time.Duration) {
	if a, ok := x.w.(*plainhttp.Response); ok {
		a.ExtendRead(d)
		return
	}
	// After the body, net/http keeps reading to detect a disconnect. A deadline would end that.
	if bodyRead := x.r.ContentLength == 0 || x.in > 0; bodyRead {
		return
	}
	until := x.broker.Env().Time().Add(x.opts.ReadTimeout)
	// Not all writers support deadlines.
	_ = http.NewResponseController(x.w).SetReadDeadline(until)
}
