package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"
)

// stdTransport is the transport that uses net/http.
type stdTransport struct {
	client  *http.Client
	headers *headers

	mu       sync.Mutex
	firstUse map[net.Conn]time.Time
}

// newStdTransport returns a transport that uses a copy of client. It follows no redirects, which
// can turn a produce into a GET, or send a DELETE to another object.
func newStdTransport(client *http.Client, h *headers) *stdTransport {
	own := *client
	own.CheckRedirect = noRedirect
	return &stdTransport{client: &own, headers: h, firstUse: map[net.Conn]time.Time{}}
}

// newHTTPClient returns the default for Options.HTTP.
func newHTTPClient(connections int, roots *x509.CertPool) *http.Client {
	return &http.Client{Transport: &http.Transport{
		Proxy:               proxyFromEnvironment,
		DialContext:         dialer.DialContext,
		TLSClientConfig:     &tls.Config{RootCAs: roots},
		TLSHandshakeTimeout: handshakeTimeout,
		MaxIdleConnsPerHost: connections,
		IdleConnTimeout:     idleTimeout,
		DisableCompression:  true,
		ForceAttemptHTTP2:   true,
		// A shared connection may never be idle, so only a ping reveals that it is dead.
		HTTP2: &http.HTTP2Config{SendPingTimeout: deadPeerTimeout / 2, PingTimeout: deadPeerTimeout / 2},
	}}
}

// noRedirect makes the HTTP client return a redirect instead of following it.
func noRedirect(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

func (t *stdTransport) closeIdle() { t.client.CloseIdleConnections() }

func (t *stdTransport) roundTrip(ctx context.Context, n *node, op *call) (response, error) {
	overdueAt := time.Now().Add(op.wait + overdueAfter)
	resp, err := t.send(ctx, n, op)
	if err != nil {
		_, unsent := errors.AsType[unsentError](err)
		cancelledInTime := ctx.Err() != nil && time.Now().Before(overdueAt)
		if !unsent && !cancelledInTime {
			t.closeIdle()
		}
		return response{}, err
	}
	defer resp.Body.Close()
	if op.responding != nil {
		op.responding()
	}

	var body []byte
	if op.method != http.MethodHead { // its Content-Length is that of a GET
		if body, err = readResponse(resp); err != nil {
			return response{}, err
		}
	}
	return newResponse(resp.StatusCode, body, resp.Header.Get), nil
}

// cancelGrace limits how long [stdTransport.send] delays a cancellation or a response.
const cancelGrace = time.Second

// send sends a request and returns once it has the response headers. The caller must cancel ctx
// after reading the body.
//
// net/http returns a connection to its pool before it delivers a response without a body.
// Cancelling the request in between closes the connection under the next request, which fails with
// this one's context error although the server may have executed it. To prevent that, whichever of
// the cancellation and the first response byte comes second waits for Do to return.
func (t *stdTransport) send(ctx context.Context, n *node, op *call) (*http.Response, error) {
	if err := ctx.Err(); err != nil {
		return nil, unsentError{err}
	}

	var arrived atomic.Bool
	returned := make(chan struct{})
	defer close(returned)
	waitIfSecond := func() {
		if arrived.Swap(true) {
			select {
			case <-returned:
			case <-time.After(cancelGrace):
			}
		}
	}

	detached, cancel := context.WithCancel(context.WithoutCancel(ctx))
	context.AfterFunc(ctx, func() {
		waitIfSecond()
		cancel()
	})
	r := t.request(n, op)
	var connecting, connected atomic.Bool
	var handshakeBegan atomic.Pointer[time.Time]
	trace := &httptrace.ClientTrace{
		GetConn: func(string) { connecting.Store(true) },
		GotConn: func(got httptrace.GotConnInfo) {
			connected.Store(true)
			if t.retire(got.Conn) {
				r.Header.Set("Connection", "close") // the header has not been written yet
			}
		},
		TLSHandshakeStart: func() { handshakeBegan.Store(new(n.handshakes.begin())) },
		TLSHandshakeDone: func(_ tls.ConnectionState, err error) {
			if began := handshakeBegan.Load(); began != nil {
				n.handshakes.end(*began, err)
			}
		},
		// The hook runs again if a transport repeats the request.
		GotFirstResponseByte: sync.OnceFunc(waitIfSecond),
	}
	resp, err := t.client.Do(r.WithContext(httptrace.WithClientTrace(detached, trace)))

	// Without a connection nothing was sent, whether the dial, a proxy or the handshake has failed.
	// A transport that calls no hooks shows it only by its error.
	failed, ok := errors.AsType[*net.OpError](err)
	dialFailed := ok && failed.Op == "dial"
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	if err != nil && !connected.Load() && (connecting.Load() || dialFailed || untrusted) {
		err = unsentError{err}
	}
	return resp, err
}

// retire reports whether a connection has reached maxConnAge, for which net/http has no setting.
func (t *stdTransport) retire(c net.Conn) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	if first, known := t.firstUse[c]; known {
		return now.Sub(first) >= maxConnAge
	}
	// net/http does not say when it closes one.
	maps.DeleteFunc(t.firstUse, func(_ net.Conn, first time.Time) bool {
		return now.Sub(first) > maxConnAge+idleTimeout
	})
	t.firstUse[c] = now
	return false
}

// request builds a request by hand, because [http.NewRequest] would reparse the URL. It copies the
// headers, to which a cookie jar or a transport may add.
func (t *stdTransport) request(n *node, op *call) *http.Request {
	u := op.url(n)
	r := &http.Request{
		Method: op.method, URL: &u, Host: u.Host, Header: t.headers[op.kind].Clone(),
		Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
	}
	if len(op.body) > 0 {
		body := bytes.Clone(op.body) // net/http may go on reading it after Do has returned
		r.ContentLength = int64(len(body))
		r.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(body)), nil }
		r.Body, _ = r.GetBody()
	}
	return r
}

// readResponse reads a response body, with a single allocation if its length is known.
func readResponse(resp *http.Response) ([]byte, error) {
	switch length := resp.ContentLength; {
	case length > maxResponseBytes:
		return nil, errTooLong
	case length >= 0:
		body := make([]byte, length)
		_, err := io.ReadFull(resp.Body, body)
		return body, err
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes+1))
	if len(body) > maxResponseBytes {
		return nil, errTooLong
	}
	return body, err
}
