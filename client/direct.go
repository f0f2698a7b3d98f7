package client

import (
	"bytes"
	"context"
	"crypto/x509"
	"fmt"
	"math"
	"net/http"
	"strings"
	"time"
)

// fastTransport is the default transport. It keeps its own connections and does all of a request's
// I/O on the calling goroutine, whereas [http.Transport] hands each request to two others.
type fastTransport struct {
	pools   map[poolKey]*pool // not modified after construction
	headers [bodyKinds]string // encoded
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
	t := &fastTransport{pools: map[poolKey]*pool{}}
	for kind, header := range h {
		var encoded strings.Builder
		_ = header.Write(&encoded) // writing to memory cannot fail
		t.headers[kind] = encoded.String()
	}
	for _, n := range nodes {
		t.pools[poolKey{n, true}] = newPool(n, connections, roots)
		t.pools[poolKey{n, false}] = newPool(n, connections, roots)
	}
	return t
}

// isMessageRoute reports whether op is a produce, a consume or an ack, or the description of a
// topic with which Work begins.
func isMessageRoute(op *call) bool {
	rest, ofTopic := strings.CutPrefix(op.path, "/v1/topics/")
	if !ofTopic {
		return op.path == mixedPath || op.path == topicsPath || op.path == acksPath
	}
	_, action, hasAction := strings.Cut(rest, "/")
	if !hasAction {
		return op.method == http.MethodGet
	}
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
	p := t.pools[poolKey{n, isMessageRoute(op)}]
	c, err := p.get(ctx)
	if err != nil {
		return response{}, unsentError{err}
	}

	// A request that is merely slow must not be repeated, so it waits for its timeout. But no other
	// should meanwhile use a connection that has not worked since this response was due.
	due := time.Now().Add(op.wait)
	overdue := time.AfterFunc(op.wait+overdueAfter, func() {
		if !n.handshakes.isCongested() {
			t.closeIdleFor(n, overdueAfter)
		}
	})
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
	a, keepAlive, err = c.read(op)
	if writeErr != nil && err != nil {
		return response{}, false, writeErr
	}
	return a, keepAlive && writeErr == nil, err
}

// maxCopyBytes is how much of a body is sent in the same write as the headers. The server is
// fastest with a request that arrives in one piece, but a large body is not worth a copy, which
// [http.Request.Write] would make.
const maxCopyBytes = 128 << 10

// write sends a request, and returns the number of bytes that may have left.
func (t *fastTransport) write(c *conn, n *node, op *call) (int, error) {
	buf := newBuffer()
	defer buf.free()
	w, u := bytes.NewBuffer(buf.bytes), op.url(n)
	fmt.Fprintf(w, "%s %s HTTP/1.1\r\nHost: %s\r\n", op.method, u.RequestURI(), u.Host)
	if op.method != http.MethodGet && op.method != http.MethodHead || len(op.body) > 0 {
		fmt.Fprintf(w, "Content-Length: %d\r\n", len(op.body))
	}
	w.WriteString(t.headers[op.kind])
	w.WriteString("\r\n")
	copied, _ := w.Write(op.body[:min(len(op.body), maxCopyBytes)])
	buf.bytes = w.Bytes()

	written, err := c.stream.Write(buf.bytes)
	if err != nil || copied == len(op.body) {
		return written, err
	}
	rest, err := c.stream.Write(op.body[copied:])
	return written + rest, err
}

// maxHeaderBytes limits a response's headers, which [http.ReadResponse] does not.
const maxHeaderBytes = 16 << 10

// read reads the response to op. keepAlive says whether another response can follow.
func (c *conn) read(op *call) (a response, keepAlive bool, err error) {
	c.limited.N = maxHeaderBytes
	if _, err := c.reader.Peek(1); err != nil {
		return response{}, false, err
	}
	if op.responding != nil {
		op.responding()
	}

	r, err := http.ReadResponse(c.reader, nil)
	for err == nil && r.StatusCode < http.StatusOK { // a proxy may send interim responses
		r, err = http.ReadResponse(c.reader, nil)
	}
	if err != nil && c.limited.N == 0 {
		err = fmt.Errorf("the response has more than %d bytes of headers", maxHeaderBytes)
	}
	if err != nil {
		return response{}, false, err
	}

	c.limited.N = math.MaxInt64
	var body []byte
	if op.method != http.MethodHead { // its Content-Length is that of a GET
		if body, err = readResponse(r); err != nil {
			return response{}, false, err
		}
	}
	return newResponse(r.StatusCode, body, r.Header.Get), !r.Close && c.reader.Buffered() == 0, nil
}
