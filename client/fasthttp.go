package client

import (
	"bufio"
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/valyala/fasthttp"
)

// fastTransport is the default transport. It encodes and parses HTTP with fasthttp, and does all of
// a request's I/O on the calling goroutine.
//
// It keeps its own connections, because fasthttp's client cannot cancel a request, does not say
// whether a failed one was sent, and finds out that a connection is closed only by using it.
type fastTransport struct {
	pools   map[poolKey]*pool // not modified after construction
	headers *headers
}

// poolKey keeps the connections for messages apart from the rest. The server takes a connection off
// its event loop for good once it has carried any other request.
type poolKey struct {
	node     *node
	messages bool
}

func newFastTransport(
	nodes []*node, h *headers, connections int, roots *x509.CertPool,
) *fastTransport {
	t := &fastTransport{pools: map[poolKey]*pool{}, headers: h}
	for _, n := range nodes {
		t.pools[poolKey{n, true}] = newPool(&n.url, connections, roots)
		t.pools[poolKey{n, false}] = newPool(&n.url, connections, roots)
	}
	return t
}

// isMessageRoute reports whether a path is that of a produce, a consume or an ack.
func isMessageRoute(path string) bool {
	_, action, _ := strings.Cut(strings.TrimPrefix(path, "/v1/topics/"), "/")
	return action == "produce" || action == "produce/batch" || action == "consume" || action == "ack"
}

func (t *fastTransport) closeIdle() {
	for _, p := range t.pools {
		p.closeIdleFor(0)
	}
}

// closeIdleFor closes the connections to n that have been idle for at least d.
func (t *fastTransport) closeIdleFor(n *node, d time.Duration) {
	t.pools[poolKey{n, true}].closeIdleFor(d)
	t.pools[poolKey{n, false}].closeIdleFor(d)
}

func (t *fastTransport) roundTrip(ctx context.Context, n *node, op *call) (response, error) {
	if err := ctx.Err(); err != nil {
		return response{}, unsentError{err}
	}
	p := t.pools[poolKey{n, isMessageRoute(op.path)}]
	c, err := p.get(ctx)
	if err != nil {
		return response{}, unsentError{err}
	}

	// A request that is merely slow must not be repeated, so it waits for its timeout. But no other
	// should meanwhile use a connection that has not worked since this response was due.
	due := time.Now().Add(op.wait)
	overdue := time.AfterFunc(op.wait+overdueAfter, func() { t.closeIdleFor(n, overdueAfter) })
	defer overdue.Stop()

	// Closing the connection is also how the server learns that nobody waits for a long poll.
	stop := context.AfterFunc(ctx, c.close)
	a, keepAlive, err := t.exchange(c, n, op)
	cancelled := !stop()

	if keepAlive && !cancelled {
		p.put(c)
	} else {
		c.close()
	}
	switch {
	case err == nil:
	case !cancelled:
		t.closeIdleFor(n, 0)
	default:
		err = ctx.Err()
		if late := time.Since(due); late > 0 { // a short deadline ends it before it is overdue
			t.closeIdleFor(n, late)
		}
	}
	return a, err
}

// exchange writes a request to c and reads the response. keepAlive says whether c is reusable.
func (t *fastTransport) exchange(
	c *conn, n *node, op *call,
) (a response, keepAlive bool, err error) {
	written, writeErr := t.write(c, n, op)
	if writeErr != nil && written == 0 {
		return response{}, false, unsentError{writeErr}
	}
	// A server that refuses a large body responds and hangs up without reading it, so there may be
	// a response even after a failed write.
	a, keepAlive, err = read(c.reader, op)
	if writeErr != nil && err != nil {
		return response{}, false, writeErr
	}
	return a, keepAlive && writeErr == nil, err
}

// write sends a request, and returns the number of bytes that may have left.
func (t *fastTransport) write(c *conn, n *node, op *call) (int, error) {
	r := fasthttp.AcquireRequest()
	defer fasthttp.ReleaseRequest(r)
	h := &r.Header
	u := op.url(n)
	h.SetMethod(op.method)
	h.SetRequestURI(u.RequestURI())
	h.SetHost(u.Host)
	h.SetNoDefaultContentType(true)
	for name, values := range t.headers[op.kind] {
		h.Set(name, values[0])
	}
	if len(op.body) > 0 || op.method != http.MethodGet {
		h.SetContentLength(len(op.body))
	}

	// The server is fastest with a request that arrives in one piece, so a small body is copied.
	first := min(len(op.body), maxCopyBytes)
	buf := newBuffer()
	defer buf.free()
	buf.bytes = append(h.AppendBytes(buf.bytes), op.body[:first]...)
	written, err := c.stream.Write(buf.bytes)
	if err != nil || first == len(op.body) {
		return written, err
	}
	more, err := c.stream.Write(op.body[first:])
	return written + more, err
}

// maxCopyBytes is how much of a body is sent in the same write as the headers.
const maxCopyBytes = 128 << 10

// read reads the response to op. keepAlive says whether another response can follow.
func read(from *bufio.Reader, op *call) (a response, keepAlive bool, err error) {
	if _, err := from.Peek(1); err != nil {
		return response{}, false, err
	}
	if op.responding != nil {
		op.responding()
	}

	r := fasthttp.AcquireResponse()
	defer fasthttp.ReleaseResponse(r)
	r.SkipBody = op.method == http.MethodHead
	err = r.ReadLimitBody(from, maxResponseBytes)
	if errors.Is(err, fasthttp.ErrBodyTooLarge) {
		err = errTooLong
	}
	if err != nil {
		return response{}, false, err
	}

	header := func(name string) string { return string(r.Header.Peek(name)) }
	a = newResponse(r.StatusCode(), takeBody(r), header)
	return a, !r.ConnectionClose() && from.Buffered() == 0, nil
}

// takeBody returns a body that outlives r. It takes over r's buffer if the body fills much of that.
func takeBody(r *fasthttp.Response) []byte {
	if body := r.Body(); len(body) < readBufferBytes || 2*len(body) < cap(body) {
		return bytes.Clone(body)
	}
	return r.SwapBody(nil)
}
