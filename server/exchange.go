package server

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"narad/internal/admit"
	"narad/internal/metastore"
	"narad/internal/schema"
	"narad/server/internal/plainhttp"
)

// exchange is one request and its response. It is the only wrapper around the ResponseWriter: it
// records metrics and carries the state that handlers share. Exchanges are pooled.
type exchange struct {
	http.ResponseWriter
	r     *http.Request
	s     *Server
	topic string // from the path
	user  string // empty if security is off

	changing bool              // the route may change metadata
	guards   []metastore.Guard // authorization checks passed so far

	validation schema.Request // the budget that the request's messages share
	produce    produceState

	status  int
	in, out int64
	began   time.Time

	conn  *conn            // nil unless the request came through Serve
	state *metastore.State // as of the request's arrival; nil if security is off
	named []string         // topics that the request names, besides the one in the path

	claims
	charged      int64       // bytes taken from the batch body budget
	owed         int64       // the memory that a consume lacked; see errNoRoom
	retried      bool        // it has waited for that memory
	readReserved bool        // see reserveRead
	noCPU        error       // why the wait for a CPU slot failed
	delayedBy    *admit.Pool // the last pool that it waited for; see renew
	// The server's uptime when the exchange began to wait for its client, and when it got a
	// forwarding slot. Zero if it has not.
	stalled, forwarded atomic.Int64

	params [6]param  // backing array for the query parameters
	held   []*[]byte // buffers to release at the end
}

var exchanges = sync.Pool{New: func() any { return new(exchange) }}

// handler serves one exchange. If it returns an error, [exchange.fail] writes the response.
type handler func(x *exchange) error

// ServeHTTP implements [http.Handler]. The mux is always given an exchange as its ResponseWriter.
func (h handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	x := w.(*exchange)
	x.r = r // r carries the path values
	x.topic = r.PathValue("topic")
	x.run(h)
}

func (x *exchange) run(h handler) {
	err := h(x)
	x.cpu.Release()
	if err := x.asRemoteChild(err); err != nil {
		x.fail(err)
	}
}

// Unwrap gives [http.ResponseController] access to the wrapped writer.
func (x *exchange) Unwrap() http.ResponseWriter { return x.ResponseWriter }

// WriteHeader implements [http.ResponseWriter].
func (x *exchange) WriteHeader(status int) {
	if x.status == 0 && status >= 200 {
		x.status = status
	}
	x.ResponseWriter.WriteHeader(status)
}

// Write implements [http.ResponseWriter].
func (x *exchange) Write(p []byte) (int, error) {
	if x.status == 0 {
		x.status = http.StatusOK
	}
	x.awaitClient()
	n, err := x.ResponseWriter.Write(p)
	x.out += int64(n)
	return n, err
}

// detach moves the request off the event loop. Call it before anything that may wait or compute for
// long, unless that reads the body, writes the response or waits on the request's context.
func (x *exchange) detach() {
	if a, ok := x.ResponseWriter.(*plainhttp.Response); ok {
		a.Detach()
	}
}

// disconnected reports whether the client has disconnected.
func (x *exchange) disconnected() bool { return x.r.Context().Err() != nil }

// Header values shared by all responses, so that setting one does not allocate. Never append to
// them.
var (
	headerJSON    = []string{"application/json"}
	headerNosniff = []string{"nosniff"}
	headerNoStore = []string{"no-store"}
	headerOne     = []string{"1"}
	headerBasic   = []string{`Basic realm="narad"`}
)

// noStore disables caching. A cached consume would deliver one message to many consumers, and other
// responses go stale immediately.
func (x *exchange) noStore() {
	if a, ok := x.ResponseWriter.(*plainhttp.Response); ok {
		a.NoStore()
		return
	}
	x.Header()["Cache-Control"] = headerNoStore
}

// accepted responds 202 with no body; net/http adds Content-Length: 0. Like [exchange.noContent],
// it sets no headers, to avoid allocating.
func (x *exchange) accepted() error {
	x.WriteHeader(http.StatusAccepted)
	return nil
}

// noContent responds 204.
func (x *exchange) noContent() error {
	x.WriteHeader(http.StatusNoContent)
	return nil
}

// json sends body as one line of JSON with a Content-Length. It fails only if the client is
// unreachable. It does not retain body, but may write the newline into its spare capacity.
func (x *exchange) json(status int, body []byte) error {
	body = append(body, '\n')
	if a, ok := x.ResponseWriter.(*plainhttp.Response); ok {
		x.awaitClient()
		x.status, x.out = status, x.out+int64(len(body))
		return a.JSON(status, body)
	}
	h := x.Header()
	h["X-Content-Type-Options"] = headerNosniff
	h["Content-Type"] = headerJSON
	h["Content-Length"] = []string{strconv.Itoa(len(body))}
	x.WriteHeader(status)
	_, err := x.Write(body)
	return err
}

// reserveRead reserves the memory for gathering and encoding a metadata response. A handler calls
// it before it queries other nodes or builds a list, because any number of requests may be waiting
// here. Only the first call counts: requests that waited for more could block each other.
func (x *exchange) reserveRead(bytes int64) error {
	if x.readReserved {
		return nil
	}
	err := x.await(&x.read, bytes)
	x.readReserved = err == nil
	return err
}

// value sends v as JSON. It returns nil even if the client is unreachable.
//
// A read that has reserved no memory first does so for the largest response, because its size is
// not known until it is encoded. A change has been applied by now, so its response cannot be
// refused.
func (x *exchange) value(status int, v any) error {
	if !x.changing && x.r.URL.Path != "/readyz" {
		if err := x.reserveRead(largestRead); err != nil {
			return err
		}
	}
	body := encode(v)
	x.cpu.Release()
	x.read.Shrink(int64(len(body)))
	_ = x.json(status, body) // an error means the client is gone
	return nil
}

// may returns a 403 error unless the user may perform a on the topic.
func (x *exchange) may(a Action, topic, owner string) error {
	switch auth := x.s.opts.Auth; {
	case auth == nil:
	case x.changing:
		return x.requireRight(a, topic)
	case !auth.May(x.user, a, topic, owner):
		return x.forbidden(a, topic)
	}
	return nil
}

// mayDo authorizes a produce, consume or ack, which ownership does not grant, on the topic in the
// path. If it succeeds, the tenant counts as active.
func (x *exchange) mayDo(a Action) error {
	err := x.may(a, x.topic, "")
	if err == nil {
		x.s.limits.activity.Note(x.inFlight.Tenant)
	}
	return err
}

// pathTopic returns the topic in the path if the user may perform a on it. A missing topic has no
// owner, so a user without a matching grant gets 403 rather than 404.
func (x *exchange) pathTopic(a Action) (metastore.Topic, error) {
	t, err := x.s.queue.Topic(x.topic)
	if err == nil {
		return t, x.may(a, t.Name, t.Owner)
	}
	if denied := x.may(a, x.topic, ""); denied != nil {
		return t, denied
	}
	return t, err
}

// waited extends the body's read deadline by the time the server kept the client waiting.
func (x *exchange) waited(d time.Duration) {
	if a, ok := x.ResponseWriter.(*plainhttp.Response); ok {
		a.ExtendRead(d)
		return
	}
	if x.r.ContentLength == 0 || x.in > 0 { // a deadline would now end net/http's watch for a disconnect
		return
	}
	until := time.Now().Add(x.s.opts.ReadTimeout)
	// Not all writers support deadlines.
	_ = http.NewResponseController(x.ResponseWriter).SetReadDeadline(until)
}

// clientLeft ends an exchange whose client has disconnected. A client that only half-closed the
// connection still receives status.
func (x *exchange) clientLeft(status int) {
	if x.status == 0 {
		x.status = statusClientLeft
		x.ResponseWriter.WriteHeader(status)
	}
}

// statusClientLeft appears only in logs and metrics. It is never sent.
const statusClientLeft = 499

// isCancel reports whether err is a context cancellation.
func isCancel(err error) bool { return errors.Is(err, context.Canceled) }
