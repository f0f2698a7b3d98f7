package server

import (
	"bytes"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A truncated body is rejected, whatever the buffer size.
func TestReadBodyCutShort(t *testing.T) {
	for _, declared := range []int64{10, 64<<10 + 10} {
		r := httptest.NewRequest("POST", "/", io.MultiReader(strings.NewReader("x"), iotestErr{io.ErrUnexpectedEOF}))
		r.ContentLength = declared
		_, err := openNode(t, settings{}).newExchange(r).body(maxBody)
		require.Equal(t, 400, statusOf(err))
	}
}

type iotestErr struct{ error }

func (e iotestErr) Read([]byte) (int, error) { return 0, e.error }

// chunked sends a body without declaring its length.
func (n *node) chunked(path string, body []byte) reply {
	n.t.Helper()
	req, err := http.NewRequest("POST", n.url+path, io.MultiReader(bytes.NewReader(body)))
	require.NoError(n.t, err)
	req.Header.Set("X-Narad-Client", "test")
	resp, err := n.http.Do(req)
	require.NoError(n.t, err)
	return readReply(n.t, resp)
}

// The largest payload is delivered unchanged, with or without a Content-Length. One more byte gets
// 413.
func TestHugeUpload(t *testing.T) {
	n := newNode(t, settings{})
	n.topic(`"name":"orders"`)
	payload := bytes.Repeat([]byte("narad "), 1<<20/6+1)[:1<<20]
	require.Equal(t, 202, n.chunked("/v1/topics/orders/produce?partition=0", payload).status)
	require.Equal(t, 413, n.chunked("/v1/topics/orders/produce?partition=0", append(payload, 'x')).status)
	require.Equal(t, `"`+string(payload)+`"`, string(n.consumeOne("orders", "").Payload))
	require.Equal(t, 413, n.chunked("/v1/topics", append(payload, 'x')).status)
}

// dial opens a raw connection, for tests that need a misbehaving client.
func (s *served) dial() net.Conn {
	s.t.Helper()
	c, err := s.connect("tcp", s.addr)
	require.NoError(s.t, err)
	s.t.Cleanup(func() { c.Close() })
	require.NoError(s.t, c.SetReadDeadline(time.Now().Add(testTimeout)))
	return c
}

// Slow or silent clients are disconnected and do not delay others.
func TestSlowClients(t *testing.T) {
	inVirtualTime(t, settings{HeaderTimeout: 200 * time.Millisecond, ReadTimeout: 400 * time.Millisecond}, func(t *testing.T, s *served) {
		s.topic(`"name":"orders"`)
		const head = "POST /v1/topics/orders/produce HTTP/1.1\r\nHost: x\r\nX-Narad-Client: x\r\nContent-Length: 100000\r\n"
		slowHead, slowBody := s.dial(), s.dial()
		_, err := io.WriteString(slowHead, head)
		require.NoError(t, err)
		_, err = io.WriteString(slowBody, head+"\r\nonly this")
		require.NoError(t, err)
		s.produceTo("orders", "", "others are served")
		for _, c := range []net.Conn{slowHead, slowBody} {
			response, err := io.ReadAll(c) // returns when the server closes the connection
			require.False(t, errors.Is(err, errTimeout(err)), "the server did not disconnect a silent client")
			require.NotContains(t, string(response), "202 Accepted")
		}
		s.consumeOne("orders", "")
		require.Equal(t, 204, s.get("/v1/topics/orders/consume").status, "half a message is none")
	})
}

// errTimeout returns err if it is a timeout.
func errTimeout(err error) error {
	var timeout net.Error
	if errors.As(err, &timeout) && timeout.Timeout() {
		return err
	}
	return errors.New("no time-out")
}

// A long poll may outlast the read timeout.
func TestWaitOutlastsReadTimeout(t *testing.T) {
	inVirtualTime(t, settings{ReadTimeout: 100 * time.Millisecond}, func(t *testing.T, s *served) {
		s.topic(`"name":"orders"`)
		start := time.Now()
		r := s.get("/v1/topics/orders/consume?wait=600ms")
		require.Equal(t, 204, r.status)
		require.GreaterOrEqual(t, time.Since(start), 600*time.Millisecond)
	})
}

func TestHeaderLimit(t *testing.T) {
	s := newServed(t, settings{})
	s.topic(`"name":"orders"`)
	require.Equal(t, 200, s.do("GET", "/v1/topics", nil, "X-Long: "+strings.Repeat("x", 60<<10)).status)
	r := s.do("GET", "/v1/topics", nil, "X-Long: "+strings.Repeat("x", 80<<10))
	require.Equal(t, 431, r.status)
	require.True(t, strings.HasPrefix(r.header.Get("Content-Type"), "text/plain"))
}

// Connections beyond the limit wait until one is closed.
func TestConnectionLimit(t *testing.T) {
	s := newServed(t, settings{MaxConnections: 2})
	ask := func(c net.Conn) {
		_, err := io.WriteString(c, "GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n")
		require.NoError(t, err)
	}
	responded := func(c net.Conn, within time.Duration) bool {
		require.NoError(t, c.SetReadDeadline(time.Now().Add(within)))
		_, err := c.Read(make([]byte, 1))
		return err == nil
	}
	first, second, third := s.dial(), s.dial(), s.dial()
	ask(first)
	require.True(t, responded(first, testTimeout))
	ask(second)
	require.True(t, responded(second, testTimeout))
	ask(third)
	require.False(t, responded(third, 300*time.Millisecond))
	first.Close()
	require.True(t, responded(third, testTimeout))
}
