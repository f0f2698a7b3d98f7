package server

import (
	"net/http"
	"strconv"
	"sync"

	"narad/engine"
	"narad/internal/frames"
	"narad/server/broker"
	"narad/server/internal/httpfront"
	"narad/server/internal/plainhttp"
)

// exchange is one request and its response. It is the only wrapper around the ResponseWriter, and
// the [broker.Client] of its call. Exchanges are pooled.
type exchange struct {
	http.ResponseWriter
	httpfront.Exchange
	r     *http.Request
	s     *Server
	topic string // from the path

	call     broker.Call
	deferred handler           // the rest of a produce that waits for the end of the event loop's round
	batch    *[]engine.Message // of a batch produce; from messageLists
	results  []error           // of the messages of a mixed batch

	// A consume builds its response here; see exchange.encoder.
	response    []byte
	framed      bool // the response is frames rather than JSON
	waitClamped bool

	status int   // 0 until the response has begun
	out    int64 // body bytes written

	params [6]param // backing array for the query parameters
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

// run calls h, and responds to its error if it returns one.
func (x *exchange) run(h handler) {
	err := h(x)
	x.call.ReleaseCPU()
	if err := x.asRemoteChild(err); err != nil {
		x.fail(err)
	}
}

// Unwrap gives [http.ResponseController] access to the wrapped writer.
func (x *exchange) Unwrap() http.ResponseWriter { return x.ResponseWriter }

// WriteHeader implements [http.ResponseWriter].
func (x *exchange) WriteHeader(status int) {
	if x.status == 0 && status >= http.StatusOK { // a 1xx response is followed by the final one
		x.status = status
	}
	if status >= http.StatusBadRequest && x.Header()[codeHeader] == nil {
		setErrorHeaders(x.Header(), foreignError(status))
	}
	x.ResponseWriter.WriteHeader(status)
}

// Write implements [http.ResponseWriter].
func (x *exchange) Write(p []byte) (int, error) {
	if x.status == 0 {
		x.status = http.StatusOK
	}
	x.call.AwaitClient()
	n, err := x.ResponseWriter.Write(p)
	x.out += int64(n)
	return n, err
}

// Header values shared by all responses, so that setting one does not allocate. Never append to
// them.
var (
	headerJSON    = []string{"application/json"}
	headerFrames  = []string{frames.ContentType}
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
	return x.send(status, headerJSON, append(body, '\n'))
}

// send is like json, for any body. contentType has one element.
func (x *exchange) send(status int, contentType []string, body []byte) error {
	if a, ok := x.ResponseWriter.(*plainhttp.Response); ok {
		x.call.AwaitClient()
		x.status = status
		x.out += int64(len(body))
		return a.Send(status, contentType[0], body)
	}
	h := x.Header()
	h["X-Content-Type-Options"] = headerNosniff
	h["Content-Type"] = contentType
	h["Content-Length"] = []string{strconv.Itoa(len(body))}
	x.WriteHeader(status)
	_, err := x.Write(body)
	return err
}

// Memory for gathering and encoding a response: for each cursor of a parent, and for the reports of
// all nodes.
const (
	cursorReadBytes  = 384
	clusterReadBytes = 1 << 20
)

// value sends v as JSON. It returns nil even if the client is unreachable.
//
// A read that has reserved no memory first does so for the largest response, because its size is
// not known until it is encoded. A change has been applied by now, so its response cannot be
// refused.
func (x *exchange) value(status int, v any) error {
	isProbe := x.r.URL.Path == "/readyz" // must not fail because other reads hold the memory
	if !x.call.Changing() && !isProbe {
		if err := x.call.ReserveRead(broker.LargestRead); err != nil {
			return err
		}
	}

	body := encode(v)
	x.call.ReleaseCPU()
	x.call.ShrinkRead(int64(len(body)))
	_ = x.json(status, body) // an error means the client is gone
	return nil
}

// deliver sends x.response, which carries leases, and finds out what became of it.
func (x *exchange) deliver(tracked bool) broker.SendResult {
	if x.Disconnected() {
		x.clientLeft(http.StatusNoContent)
		return broker.Lost
	}
	return x.Deliver(len(x.response), tracked, x.sendMessages)
}

// sendMessages sends x.response.
func (x *exchange) sendMessages() error {
	if x.framed {
		return x.send(http.StatusOK, headerFrames, x.response)
	}
	return x.json(http.StatusOK, x.response)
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
