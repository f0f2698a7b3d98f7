package worker

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"os"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"

	"narad/client"
)

const (
	connectTimeout = 10 * time.Second
	// probeWait is how long a connection must stay open to show that an application is behind it.
	probeWait = 100 * time.Millisecond
	// headTimeout limits a probe through a proxy.
	headTimeout = 10 * time.Second
	// maxRetryAfter keeps a mistaken header from shelving a job for good.
	maxRetryAfter = 24 * time.Hour
)

var dialer = net.Dialer{Timeout: connectTimeout}

// Endpoint POSTs each job to a URL.
//
// If a request gets no response, the job may have crashed the application, and that must count. An
// application that restarts must not look the same. So each request has a new connection: the
// application could close an idle one just as a request is sent. And once the application has gone
// away, no job is sent until a probe has shown that it is back.
type Endpoint struct {
	url     string
	address string // host and port
	header  http.Header
	client  http.Client
	gone    atomic.Bool // the application has gone away since the last probe that succeeded
	proxied atomic.Bool // a proxy has answered in the application's place
}

// NewEndpoint returns a handler for an http or https URL. It adds header to each request, and keeps
// it. It does not connect.
func NewEndpoint(rawURL string, header http.Header) (*Endpoint, error) {
	u, err := url.Parse(rawURL)
	if err != nil || u.Hostname() == "" || u.Scheme != "http" && u.Scheme != "https" {
		return nil, errors.New("it must be a URL such as http://127.0.0.1:8000/jobs")
	}
	e := &Endpoint{
		url: rawURL, address: net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), u.Scheme)), header: header,
	}
	e.client.CheckRedirect = func(*http.Request, []*http.Request) error {
		return http.ErrUseLastResponse
	}
	e.client.Transport = &http.Transport{
		DialContext:         dialLenient,
		TLSClientConfig:     &tls.Config{ClientSessionCache: tls.NewLRUClientSessionCache(0)},
		TLSHandshakeTimeout: connectTimeout,
		DisableKeepAlives:   true,
		DisableCompression:  true,
	}
	return e, nil
}

// unsentError is the failure of a request that has not reached the application.
type unsentError struct{ error }

// invalidError is the failure of a request that net/http refuses to send. It says nothing about the
// application, so other jobs must not wait.
type invalidError struct{ error }

func (e *Endpoint) handle(ctx context.Context, m *client.Message) result {
	if e.gone.Load() { // the job was leased before Work knew that; Work will probe
		return result{outcome: notReady, text: "the application has gone away"}
	}
	// Only a proxy's answer to a job would show that the application is down, and an isolated job
	// would pay for that with its last delivery.
	if m.Isolated && e.proxied.Load() {
		if err := e.probe(ctx); err != nil {
			return result{outcome: notReady, text: err.Error()}
		}
	}
	r := e.post(ctx, m)
	if r.outcome == crashed || r.outcome == cutOff || r.outcome == notReady {
		e.gone.Store(true)
	}
	return r
}

// post sends a job, and judges the response.
func (e *Endpoint) post(ctx context.Context, m *client.Message) result {
	resp, err := e.send(ctx, http.MethodPost, e.headersOf(m), m.Payload)
	if err == nil {
		defer resp.Body.Close()
		if isFromProxy(resp) {
			e.proxied.Store(true)
		}
		if resp.StatusCode/100 != 2 {
			return resultOfRefusal(resp)
		}
		if err = awaitEnd(resp); err == nil {
			return result{outcome: done}
		}
	}
	if _, unsent := err.(unsentError); unsent {
		return result{outcome: notReady, text: err.Error()}
	}
	if ctx.Err() != nil {
		return result{outcome: interrupted}
	}
	if _, invalid := err.(invalidError); invalid {
		return result{outcome: failed, text: err.Error()}
	}

	r := result{outcome: crashed, text: describe("no complete response", err.Error())}
	// A listener that closes resets the connections in its backlog, which it has never read.
	if resp == nil && errors.Is(err, syscall.ECONNRESET) {
		r.outcome = cutOff
	}
	return r
}

// awaitEnd reads a response, because an application that streams it is working until then.
func awaitEnd(resp *http.Response) error {
	_, err := io.Copy(io.Discard, resp.Body)
	endsWithConnection := resp.ContentLength < 0 && resp.TransferEncoding == nil
	if endsWithConnection && errors.Is(err, syscall.ECONNRESET) { // it has not read the payload
		return nil
	}
	return err
}

// lenientConn ignores write errors. An application may respond and hang up without reading the
// payload, and net/http would then report the failed write instead of the response.
type lenientConn struct{ net.Conn }

func (c lenientConn) Write(p []byte) (int, error) {
	_, _ = c.Conn.Write(p) // if there is no response, Read fails too
	return len(p), nil
}

func dialLenient(ctx context.Context, network, address string) (net.Conn, error) {
	c, err := dialer.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return lenientConn{c}, nil
}

// send sends one request. It adds the endpoint's own headers to header.
func (e *Endpoint) send(
	ctx context.Context, method string, header http.Header, body []byte,
) (*http.Response, error) {
	var dialed, connected atomic.Bool
	trace := &httptrace.ClientTrace{
		GetConn: func(string) { dialed.Store(true) },
		GotConn: func(httptrace.GotConnInfo) { connected.Store(true) },
	}
	r, err := http.NewRequestWithContext(
		httptrace.WithClientTrace(ctx, trace), method, e.url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	r.Header = header
	maps.Copy(r.Header, e.header)
	r.Host = e.header.Get("Host")

	resp, err := e.client.Do(r)
	if withURL, ok := errors.AsType[*url.Error](err); ok {
		err = withURL.Err // the URL may hold a token, and a job's error is there for others to read
	}
	switch {
	case err != nil && !dialed.Load() && ctx.Err() == nil:
		err = invalidError{err}
	case err != nil && !connected.Load():
		err = unsentError{err}
	}
	return resp, err
}

// probe checks that the application is there, without sending it a job.
func (e *Endpoint) probe(ctx context.Context) error {
	check := e.probeConnection
	if e.proxied.Load() {
		check = e.probeThroughProxy
	}
	err := check(ctx)
	e.gone.Store(err != nil)
	return err
}

// probeConnection checks that an application takes connections. While it is down, a container's
// published port or a TCP balancer accepts them too, but closes them at once.
func (e *Endpoint) probeConnection(ctx context.Context) error {
	c, err := dialer.DialContext(ctx, "tcp", e.address)
	if err != nil {
		return err
	}
	defer c.Close()
	_ = c.SetReadDeadline(time.Now().Add(probeWait)) // if it is closed, Read fails
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
		return fmt.Errorf("%s accepts connections, but does not wait for a request", e.address)
	}
	return nil
}

// probeThroughProxy checks that a HEAD request reaches the application. Any status of the
// application's own will do; most answer with 405.
func (e *Endpoint) probeThroughProxy(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, headTimeout)
	defer cancel()
	resp, err := e.send(ctx, http.MethodHead, http.Header{"User-Agent": {userAgent}}, nil)
	if err != nil {
		return fmt.Errorf("a HEAD request gets no response: %w", err)
	}
	defer resp.Body.Close()
	if isFromProxy(resp) || resp.StatusCode == http.StatusGatewayTimeout {
		return fmt.Errorf("a HEAD request gets status %d", resp.StatusCode)
	}
	return nil
}

// isFromProxy reports whether a response is what a proxy sends when its application has gone away.
func isFromProxy(resp *http.Response) bool {
	return resp.StatusCode == http.StatusBadGateway ||
		resp.StatusCode == http.StatusServiceUnavailable && resp.Header.Get("Retry-After") == ""
}

// resultOfRefusal judges a response that is no success.
func resultOfRefusal(resp *http.Response) result {
	defer time.AfterFunc(errorGrace, func() { resp.Body.Close() }).Stop() // it may never end
	detail := detailOfBody(resp.Body)
	r := result{outcome: failed, text: describe(fmt.Sprint("status ", resp.StatusCode), detail)}
	switch status := resp.StatusCode; {
	case status == http.StatusUnprocessableEntity:
		r.outcome = rejected
	case isFromProxy(resp):
		r.outcome = crashed
	case status == http.StatusTooManyRequests || status == http.StatusServiceUnavailable:
		r.outcome, r.delay = later, parseRetryAfter(resp.Header.Get("Retry-After"))
	}
	return r
}

// parseRetryAfter parses seconds or a date (RFC 9110, section 10.2.3), and returns from a second to
// maxRetryAfter. For any other text it returns defaultDelay.
func parseRetryAfter(text string) time.Duration {
	d := defaultDelay
	if seconds, err := strconv.ParseFloat(text, 64); err == nil && seconds >= 0 { // some send "1.5"
		d = time.Duration(min(seconds, maxRetryAfter.Seconds()) * float64(time.Second))
	} else if at, err := http.ParseTime(text); err == nil {
		d = time.Until(at).Round(time.Millisecond)
	}
	return min(max(d, time.Second), maxRetryAfter)
}
