package server

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"sync"
	"time"

	"narad/engine"
	"narad/internal/metastore"
	"narad/server/internal/plainhttp"
)

// exchange is one request and its answer. It is the only wrapper around the ResponseWriter of
// net/http. It records figures for metrics and carries the state that handlers share. After its
// request it is reused for another one.
type exchange struct {
	http.ResponseWriter
	r     *http.Request
	s     *Server
	topic string // from the path
	user  string // empty if security is off

	changing bool              // the route may change metadata
	guards   []metastore.Guard // the checks that it has passed so far

	status  int
	in, out int64
	began   time.Time

	permit  permit
	params  [6]param  // room for the parameters of the query string
	held    []*[]byte // buffers to free at the end
	charged int64     // bytes taken from the budget for batch bodies
	// reserved is the memory that the exchange has reserved for bodies.
	reserved int64
}

var exchanges = sync.Pool{New: func() any { return new(exchange) }}

// handler answers one exchange. If it returns an error, [exchange.fail] answers.
type handler func(x *exchange) error

// ServeHTTP implements [http.Handler] for the mux. The mux gets an exchange as its ResponseWriter.
func (h handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	x := w.(*exchange)
	x.r = r // r has the values of the path
	x.topic = r.PathValue("topic")
	x.run(h)
}

func (x *exchange) run(h handler) {
	if err := x.asStub(h(x)); err != nil {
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
	n, err := x.ResponseWriter.Write(p)
	x.out += int64(n)
	return n, err
}

// left reports whether the client is gone, so that nobody would read the answer.
func (x *exchange) left() bool { return x.r.Context().Err() != nil }

// Constant values of headers. All answers share them, so that setting one allocates nothing. Never
// append to them.
var (
	headerJSON    = []string{"application/json"}
	headerNosniff = []string{"nosniff"}
	headerNoStore = []string{"no-store"}
	headerOne     = []string{"1"}
	headerBasic   = []string{`Basic realm="narad"`}
)

// noStore forbids all caches to keep the answer. A cached consume would give the same message to
// many consumers, and other answers are only true at this moment.
func (x *exchange) noStore() {
	if a, ok := x.ResponseWriter.(*plainhttp.Answer); ok {
		a.NoStore()
		return
	}
	x.Header()["Cache-Control"] = headerNoStore
}

// accepted answers 202 without a body, and net/http adds a Content-Length of 0. The answer has no
// header of its own, so that none is allocated. The same is true for [exchange.noContent].
func (x *exchange) accepted() error {
	x.WriteHeader(http.StatusAccepted)
	return nil
}

// noContent answers 204.
func (x *exchange) noContent() error {
	x.WriteHeader(http.StatusNoContent)
	return nil
}

// json sends one line of JSON with its length. It returns an error only if the client cannot be
// reached. json does not keep body. If body has spare capacity, the newline goes there.
func (x *exchange) json(status int, body []byte) error {
	body = append(body, '\n')
	if a, ok := x.ResponseWriter.(*plainhttp.Answer); ok {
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

// value sends v as JSON. If the client cannot be reached, it still returns nil.
func (x *exchange) value(status int, v any) error {
	body := encode(v)
	_ = x.json(status, body) // if it fails, the client is gone
	return nil
}

// may returns a 403 if the user may not do this to the topic.
func (x *exchange) may(a Action, topic, owner string) error {
	switch auth := x.s.opts.Auth; {
	case auth == nil:
	case x.changing:
		return x.requireRight(a, topic)
	case !auth.May(x.user, a, topic, owner):
		return errForbidden
	}
	return nil
}

// mayDo returns a 403 if the user may not do this to the topic of the path. It is for actions that
// ownership does not allow.
func (x *exchange) mayDo(a Action) error { return x.may(a, x.topic, "") }

// found returns the topic of the path if the user may do this to it. If the topic does not exist,
// its owner is unknown. A user who could not do this to any topic of that name gets 403.
func (x *exchange) found(a Action) (engine.Topic, error) {
	t, err := x.s.queue.Topic(x.topic)
	if err == nil {
		return t, x.may(a, t.Name, t.Owner)
	}
	if denied := x.may(a, x.topic, ""); denied != nil {
		return t, denied
	}
	return t, err
}

// identity names the user for the limits of requests in flight. If security is off, it is the
// address of the client.
func (x *exchange) identity() string {
	if x.s.opts.Auth != nil {
		return x.user
	}
	return clientIP(x.r.RemoteAddr)
}

// clientIP returns the address without the port.
func clientIP(remote string) string {
	for i := len(remote) - 1; i >= 0; i-- {
		if remote[i] == ':' {
			return remote[:i]
		}
	}
	return remote
}

// clientLeft ends an exchange whose client is gone. A client that has only closed its sending side
// still reads status.
func (x *exchange) clientLeft(status int) {
	if x.status == 0 {
		x.status = statusClientLeft
		x.ResponseWriter.WriteHeader(status)
	}
}

// statusClientLeft appears only in logs and metrics. It is never sent.
const statusClientLeft = 499

// isCancel reports an error that means that the client left.
func isCancel(err error) bool { return errors.Is(err, context.Canceled) }
