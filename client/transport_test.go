package client

import (
	"bufio"
	"context"
	"crypto/x509"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// sockets returns a client with the default transport and no retries, and its pool for messages.
func sockets(t *testing.T, server string) (*Client, *pool) {
	if !canProbe {
		t.Skip("this system uses net/http")
	}
	c, err := New(server, Options{Attempts: 1})
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return c, c.transport.(*fastTransport).pools[poolKey{c.nodes[0], true}]
}

var hello = Outgoing{Topic: "t", Payload: []byte("hello")}

// When a fleet starts, handshakes take most of the time.
func TestDescribeNeedsNoConnectionOfItsOwn(t *testing.T) {
	web := httptest.NewServer(http.HandlerFunc(status(404)))
	t.Cleanup(web.Close)
	c, p := sockets(t, web.URL)
	require.Error(t, c.DeleteTopic(t.Context(), "t"))
	require.Empty(t, p.idle)
	_, err := c.Topic(t.Context(), "t")
	require.Error(t, err)
	require.Len(t, p.idle, 1)
}

func TestClosedConnectionIsNotUsed(t *testing.T) {
	for _, secure := range []bool{false, true} {
		web := httptest.NewUnstartedServer(http.HandlerFunc(status(202)))
		web.Config.ErrorLog = log.New(io.Discard, "", 0)
		t.Cleanup(web.Close)
		if secure {
			web.StartTLS()
		} else {
			web.Start()
		}
		c, p := sockets(t, web.URL)
		if secure {
			require.True(t, asError(c.Produce(t.Context(), hello)).Unsent, "an unknown certificate")
			p.tls.RootCAs = x509.NewCertPool()
			p.tls.RootCAs.AddCert(web.Certificate())
		}

		require.NoError(t, c.Produce(t.Context(), hello))
		first := p.idle[0]
		require.NoError(t, c.Produce(t.Context(), hello))
		require.Equal(t, []*conn{first}, p.idle)

		web.CloseClientConnections()
		_, _ = io.Copy(io.Discard, first.tcp) // wait for the end to arrive
		require.NoError(t, c.Produce(t.Context(), hello))
	}
}

func TestMessagesHaveTheirOwnConnections(t *testing.T) {
	f := newFake(t, Options{}, status(202))
	require.NoError(t, f.client.Call(t.Context(), "DELETE", "/v1/topics/produce", nil, nil, nil))
	other := f.last.RemoteAddr
	require.NoError(t, f.client.Produce(t.Context(), hello))
	require.Equal(t, canProbe, other != f.last.RemoteAddr)
}

func TestLostResponseIsNotRepeated(t *testing.T) {
	f := newFake(t, Options{Attempts: 1}, status(204), hangUp)
	_, err := f.client.Consume(t.Context(), "t", ConsumeOptions{})
	require.ErrorIs(t, err, ErrEmpty)
	_, err = f.client.Consume(t.Context(), "t", ConsumeOptions{})
	require.ErrorIs(t, err, ErrNoResponse)
	require.False(t, asError(err).NotDone())
	require.EqualValues(t, 2, f.calls.Load())
}

func TestCancelledPollClosesItsConnection(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	left := make(chan struct{})
	f := newFake(t, Options{}, func(_ http.ResponseWriter, r *http.Request) {
		cancel()
		<-r.Context().Done()
		close(left)
	})
	_, err := f.client.Consume(ctx, "t", ConsumeOptions{Wait: time.Hour})
	require.ErrorIs(t, err, context.Canceled)
	<-left
}

// rawServer sends the same bytes on each connection once it has a request's headers, and hangs up.
func rawServer(t *testing.T, response string) string {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { ln.Close() })
	go func() {
		for c, err := ln.Accept(); err == nil; c, err = ln.Accept() {
			_, _ = http.ReadRequest(bufio.NewReader(c))
			_, _ = io.WriteString(c, response)
			c.Close()
		}
	}()
	return "http://" + ln.Addr().String()
}

func TestRefusalInterruptsLargeBody(t *testing.T) {
	c, _ := sockets(t, rawServer(t, "HTTP/1.1 413 Too Large\r\nContent-Length: 0\r\n\r\n"))
	require.ErrorIs(t, c.Produce(t.Context(), Outgoing{Topic: "t", Payload: make([]byte, 32<<20)}), ErrTooLarge)
}

func TestResponseFraming(t *testing.T) {
	for rest, want := range map[string]error{
		"Content-Length: 2\r\n\r\n{}":                            nil,
		"Transfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n": nil,
		"\r\n{}":                      nil,
		"Content-Length: 3\r\n\r\n{}": ErrNoResponse,
		"Transfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n": ErrNoResponse,
		"Content-Length: 999999999\r\n\r\n":             errTooLong,
	} {
		c, _ := sockets(t, rawServer(t, "HTTP/1.1 200 OK\r\n"+rest))
		require.ErrorIs(t, c.Call(t.Context(), "GET", "/", nil, nil, new(struct{})), want, "%q", rest)
	}
}

func TestIdleConnectionsExpire(t *testing.T) {
	web := httptest.NewServer(http.HandlerFunc(status(202)))
	defer web.Close()
	c, p := sockets(t, web.URL)
	require.NoError(t, c.Produce(t.Context(), hello))
	p.expire()
	require.Len(t, p.idle, 1)
	p.idle[0].idleSince = time.Now().Add(-idleTimeout)
	p.expire()
	require.Empty(t, p.idle)
	require.Nil(t, p.expiry)
}

func TestProxyFromEnvironment(t *testing.T) {
	var asked atomic.Value
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked.Store(r.RequestURI)
		w.WriteHeader(202)
	}))
	defer proxy.Close()
	proxyFromEnvironment = func(*http.Request) (*url.URL, error) { return url.Parse(proxy.URL) }
	defer func() { proxyFromEnvironment = http.ProxyFromEnvironment }()

	c, err := New("http://narad.invalid", Options{})
	require.NoError(t, err)
	defer c.Close()
	require.NoError(t, c.Produce(t.Context(), hello))
	require.Equal(t, "http://narad.invalid/v1/topics/t/produce", asked.Load())
}

// lateReader is a transport that keeps a request's body for later, as net/http may after a failure.
type lateReader struct{ body io.Reader }

func (l *lateReader) RoundTrip(r *http.Request) (*http.Response, error) {
	l.body = r.Body
	return nil, io.ErrUnexpectedEOF
}

func TestPayloadIsNotReadAfterProduce(t *testing.T) {
	var late lateReader
	c, err := New(oneNode, Options{Attempts: 1, HTTP: &http.Client{Transport: &late}})
	require.NoError(t, err)
	payload := []byte("first")
	require.Error(t, c.Produce(t.Context(), Outgoing{Topic: "t", Payload: payload}))
	copy(payload, "later")
	sent, _ := io.ReadAll(late.body)
	require.Equal(t, "first", string(sent))
}

func TestResponseHeaders(t *testing.T) {
	read := func(text string) (response, error) {
		c := &conn{limited: io.LimitedReader{R: strings.NewReader(text)}}
		c.reader = bufio.NewReader(&c.limited)
		a, _, err := c.read(&call{})
		return a, err
	}
	long := strings.Repeat("x", maxHeaderBytes)
	a, err := read("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\n\r\n" + long)
	require.NoError(t, err)
	require.Equal(t, long, string(a.body))
	_, err = read("HTTP/1.1 200 OK\r\nX: " + long + "\r\n\r\n")
	require.Error(t, err)
}
