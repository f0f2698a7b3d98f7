package sqs

import (
	"cmp"
	"context"
	"errors"
	"math"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"narad/engine"
	"narad/internal/record"
	"narad/server/broker"
	"narad/server/broker/auth/sigv4"
	"narad/server/internal/admit"
	"narad/server/internal/httpfront"
	"narad/server/internal/plainhttp"
)

// protocol names this front in metrics.
const protocol = "sqs"

// Options configures a server. Zero fields take their defaults.
type Options struct {
	// Listener holds the timeouts, the limits and the certificate. The server sets Loops, IsPlain
	// and Commit itself. A long poll extends WriteTimeout by its wait.
	Listener httpfront.Options
	// NoDirect disables the event loop, so that net/http serves every request.
	NoDirect bool
	// AllowedHosts are the public host names that clients may use if security is off. A leading *
	// matches any prefix.
	AllowedHosts []string
	// PublicURL is the scheme and host of queue URLs. By default each request supplies them.
	PublicURL string
	// Replicas is the number of copies of each message in a new queue: 1, the default, or 3.
	Replicas int
	// EncryptedVolumes declares that the nodes' disks are encrypted, so that queues may say so.
	EncryptedVolumes bool
	// Development accepts encryption and policies, which have no effect, so that code written for
	// AWS runs unchanged.
	Development bool
}

// Server is an [http.Handler] that serves a broker's queues. It is safe for concurrent use.
type Server struct {
	broker     *broker.Broker
	opts       Options
	partitions int // of a new standard queue
}

// New returns a server for b. Message move tasks make progress only while
// [broker.Broker.RunRedriveTasks] runs.
func New(b *broker.Broker, o Options) *Server {
	s := &Server{broker: b, opts: o, partitions: b.TopicDefaults().Partitions}
	s.opts.PublicURL = strings.TrimSuffix(o.PublicURL, "/")

	l := o.Listener.WithDefaults()
	l.IsPlain = func(method, _ string) bool { return method == http.MethodPost }
	l.Commit = s.storeRound
	l.Loops = 0
	if !o.NoDirect {
		l.Loops = max(admit.CPUs()/2, 1)
	}
	s.opts.Listener = l
	return s
}

// Serve is [httpfront.Serve] for this server. Call it only once.
func (s *Server) Serve(ctx context.Context, ln net.Listener) error {
	return httpfront.Serve(ctx, s.broker, ln, s, s.opts.Listener)
}

// exchange is one request and its response. Exchanges are pooled.
type exchange struct {
	httpfront.Exchange
	s    *Server
	w    http.ResponseWriter
	r    *http.Request
	call broker.Call

	signature *sigv4.Signature // nil until it is needed, or if there is no valid one
	action    *action          // nil while unknown
	q         request
	queue     string // the name of the queue that the request is about
	fifo      bool   // open has found it to be a FIFO queue

	out  writer // one of the next two
	json jsonWriter
	xml  xmlWriter

	// A send keeps its valid messages here, and is deferred while it waits for the end of the event
	// loop's round.
	messages []engine.Message
	deferred bool

	appended    bool // a receive has begun its list of messages
	unreceipted bool // it has met a message without a receipt

	status  int // 0 until the response has begun
	written int64

	// Backing arrays, so that a batch allocates no lists.
	entryRoom   [maxBatch]entry
	messageRoom [maxBatch]engine.Message
	receiptRoom [maxBatch]broker.ReceiptItem
}

var exchanges = sync.Pool{New: func() any { return new(exchange) }}

// ServeHTTP implements [http.Handler].
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if s.broker.Env().Real() { // a simulated crash is a panic too
		defer httpfront.CrashOnPanic()
	}
	x := exchanges.Get().(*exchange)
	x.s, x.w, x.r = s, w, r
	x.q.entries = x.entryRoom[:0]
	x.Begin(s.broker, &s.opts.Listener, &x.call, w, r)
	x.call.Begin(s.broker, x, x.Conn())

	err := x.serve()
	if !x.deferred { // otherwise Finish ends it
		x.end(err)
	}
}

// maxBody limits a request's body. JSON may take six bytes for each byte of a message.
const maxBody = 7 << 20

// serve authenticates and decodes the request, and runs its action.
func (x *exchange) serve() error {
	target, isJSON := x.r.Header["X-Amz-Target"]
	x.out = &x.xml
	if isJSON {
		x.out = &x.json
	}
	if x.r.ContentLength >= broker.LargeWork {
		x.Detach()
	}
	body, err := x.readSigned()
	if err != nil {
		return err
	}
	if x.r.Method != http.MethodPost && x.r.Method != http.MethodGet {
		return unknownOperation.errorf("The method must be POST or GET.")
	}

	var name string
	if isJSON {
		name = strings.TrimPrefix(target[0], "AmazonSQS.")
		err = decodeJSON(body, &x.q)
	} else {
		name, err = decodeQuery(&x.q, x.r.URL.RawQuery, string(body))
	}
	x.action = actions[name]
	switch {
	case err != nil:
		return err
	case name == "":
		return unknownOperation.errorf("The request names no action. This port serves only the SQS API.")
	case x.action == nil:
		return invalidAction.errorf("The action %.100s is not valid for this endpoint.", name)
	}
	return x.action.serve(x)
}

// readSigned identifies the call and returns the body, for which it has taken a CPU slot. The
// signature covers the body, so until then the call is charged to the client's address.
func (x *exchange) readSigned() (body []byte, err error) {
	x.call.Identify(broker.Principal{})
	if err := x.screen(); err != nil {
		return nil, err
	}
	if body, err = x.ReadBody(maxBody); err != nil {
		return nil, err
	}
	if x.s.broker.Secured() {
		if err := x.call.LoginSigned(x.signature, body); err != nil {
			return nil, err
		}
	}
	return body, x.call.TakeCPU(len(body))
}

// screen makes the checks that need no body.
func (x *exchange) screen() (err error) {
	// Even without security. A web page can post a form to any address, but cannot add this header.
	if len(x.r.Header["Authorization"]) == 0 {
		return missingToken.errorf("The request must be signed, in an Authorization header.")
	}
	if !x.s.broker.Secured() {
		return httpfront.CheckHost(x.r, x.s.opts.AllowedHosts)
	}
	if x.signature, err = sigv4.Parse(x.r); err != nil {
		return incompleteSignature.errorf("%v", err)
	}
	return x.call.CheckKey(x.signature)
}

// statusClientLeft appears only in logs and metrics. It is never sent.
const statusClientLeft = 499

// end responds, unless the action has, and releases everything that the exchange holds.
func (x *exchange) end(err error) {
	x.call.ReleaseCPU()
	switch {
	case x.status != 0:
	case err != nil:
		x.fail(err)
	default:
		_ = x.send(http.StatusOK, x.out.end(x.newRequestID())) // an error means the client is gone
	}

	method := x.r.Method
	if method != http.MethodPost && method != http.MethodGet {
		method = "OTHER"
	}
	in := x.BytesRead()
	x.End()
	x.call.End(broker.Request{
		Protocol: protocol, Route: x.route(), Method: method, Status: x.status, In: in, Out: x.written,
	})
	*x = exchange{Exchange: x.Exchange}
	exchanges.Put(x)
}

// route returns the request's name in logs and metrics.
func (x *exchange) route() string {
	if x.action == nil {
		return "unmatched"
	}
	return x.action.name
}

// smallResponse is the initial size of the buffer for a response without messages.
const smallResponse = 4 << 10

// fail responds to err.
func (x *exchange) fail(err error) {
	e := x.explain(err)
	h := x.w.Header()
	h.Set("X-Amzn-Query-Error", e.code+";"+e.party())
	h.Set("X-Narad-Error-Code", string(e.native))
	h.Set("X-Narad-Outcome", e.outcome.String())
	if e.status >= http.StatusInternalServerError {
		// Under their retry rules of 2026, the SDKs read only the second header. Without it they
		// make all their attempts within 150 ms.
		seconds := max(1, int(math.Ceil(e.retryAfter.Seconds())))
		h.Set("Retry-After", strconv.Itoa(seconds))
		h.Set("X-Amz-Retry-After", strconv.Itoa(1000*seconds))
	}
	body := x.out.failure(x.Buffer(smallResponse), e, x.newRequestID())
	_ = x.send(e.status, body) // an error means the client is gone
	if errors.Is(err, broker.ErrClientLeft) {
		x.status = statusClientLeft
	}
}

// newRequestID gives the response a random ID, and returns it.
func (x *exchange) newRequestID() string {
	e := x.s.broker.Env()
	id := record.UUID(e.Uint64(), e.Uint64())
	x.w.Header()["X-Amzn-Requestid"] = []string{id}
	return id
}

// send writes the response. It fails only if the client is unreachable.
func (x *exchange) send(status int, body []byte) error {
	x.status = status
	x.written = int64(len(body))
	x.call.AwaitClient()
	if a, ok := x.w.(*plainhttp.Response); ok {
		return a.Send(status, x.out.contentType(), body)
	}
	h := x.w.Header()
	h.Set("Content-Type", x.out.contentType())
	h.Set("Content-Length", strconv.Itoa(len(body)))
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cache-Control", "no-store") // the Query protocol allows GET
	x.w.WriteHeader(status)
	_, err := x.w.Write(body)
	return err
}

// allowWait extends the response's deadline, for an action that may wait for d.
func (x *exchange) allowWait(d time.Duration) {
	until := x.s.broker.Env().Time().Add(d + x.s.opts.Listener.WriteTimeout)
	_ = http.NewResponseController(x.w).SetWriteDeadline(until) // not all writers support deadlines
}

// account is the AWS account of every queue.
const account = "000000000000"

// urlOf returns a queue's URL. Some clients connect to it, so it has the host that this one used.
func (x *exchange) urlOf(queue string) string {
	scheme := "http://"
	if x.r.TLS != nil {
		scheme = "https://"
	}
	return cmp.Or(x.s.opts.PublicURL, scheme+x.r.Host) + "/" + account + "/" + queue
}

// arnOf returns a queue's ARN, in the region that the client has signed for.
func (x *exchange) arnOf(queue string) string {
	if x.signature == nil {
		x.signature, _ = sigv4.Parse(x.r) // without security, any header is accepted
	}
	region := "us-east-1"
	if x.signature != nil {
		region = x.signature.Region
	}
	return "arn:aws:sqs:" + region + ":" + account + ":" + queue
}

// queueOfARN returns the name in a queue's ARN, whatever its region and account.
func queueOfARN(arn string) (queue string, ok bool) {
	parts := strings.SplitN(arn, ":", 7)
	if len(parts) != 6 || parts[0] != "arn" || parts[2] != "sqs" || parts[5] == "" {
		return "", false
	}
	return parts[5], true
}
