package plainhttp

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const plainTail = " HTTP/1.1\r\nHost: x\r\nX-Narad-Client: test\r\n"

func post(target, body string) string {
	return fmt.Sprintf("POST %s%sContent-Length: %d\r\n\r\n%s", target, plainTail, len(body), body)
}

func get(target string) string { return "GET " + target + plainTail + "\r\n" }

// unserved returns a connection that treats every path as plain, for tests of parsing.
func unserved() *conn {
	s := &Server{web: &http.Server{MaxHeaderBytes: 64 << 10}, isPlain: func(string, string) bool { return true }}
	under := &socket{remote: &net.TCPAddr{}}
	return newConn(s, under, under)
}

// Long or numerous headers are left to net/http, because an idle connection keeps its heads in
// memory.
func TestPlainHeadsAreSmall(t *testing.T) {
	c := unserved()
	for more, plain := range map[string]bool{
		"": true,
		strings.Repeat("a: b\r\n", maxHeaderLines-2):            true,
		strings.Repeat("a: b\r\n", maxHeaderLines-1):            false,
		"a: " + strings.Repeat("b", maxHeaderBytes-60) + "\r\n": true,
		"a: " + strings.Repeat("b", maxHeaderBytes) + "\r\n":    false,
	} {
		c.buf, c.at = []byte("GET /v1/topics/orders/consume"+plainTail+more+"\r\n"), 0
		require.Equal(t, plain, c.parse(), "%.50q", more)
	}
}

// The Date header is the time of the response, which may be long after the request.
func TestDate(t *testing.T) {
	c := unserved()
	c.began = time.Now().Add(-time.Hour)
	before := time.Now().Truncate(time.Second)
	_, text, _ := strings.Cut(string(c.response.appendHead(nil, 0, "")), "\r\nDate: ")
	text, _, _ = strings.Cut(text, "\r\n")
	at, err := http.ParseTime(text)
	require.NoError(t, err)
	require.False(t, at.Before(before), text)
}

// Every request accepted as plain parses the same way in net/http.
func FuzzPlain(f *testing.F) {
	for _, s := range []string{
		post("/v1/topics/orders/produce?partition=2&key=a%20b", `{"a":1}`),
		post("/v1/topics/orders/produce/batch", "x") + get("/v1/topics/o/consume"),
		get("/v1/topics/none/consume?wait=10ms"),
		"POST /v1/topics/jobs/produce?id=a1&delay=1.5s" + plainTail + "x-narad-header-a_b:  1 \r\nContent-Length: 1\r\nX-Narad-Header-A_b: 1\r\nX-Narad-Header-E:\r\n\r\nx",
		"POST /v1/topics/none/ack" + plainTail + "content-length:  007 \r\nAuthorization: Basic eA==\r\nx-a: b\r\nX-A: c:d\r\nConnection: keep-alive\r\n\r\nabcdefg",
		"POST /v1/topics/none/ack HTTP/1.1\r\nHost: [::1]:80\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n",
		"POST /v1/topics/none/ack HTTP/1.1\rxA: b\r\nHost: y\r\n\r\n",
		"\r\nHost: x\r\n\r\n",
	} {
		f.Add([]byte(s), []byte(strings.ReplaceAll(s, "1", "2")))
	}
	f.Fuzz(func(t *testing.T, first, second []byte) {
		c := unserved()
		for range 2 { // the second pass hits the cache
			for _, b := range [][]byte{first, second} {
				c.buf, c.at = bytes.Clone(b), 0
				if !c.parse() {
					require.Zero(t, c.at, "no bytes are consumed before the handover")
					continue
				}
				from := bufio.NewReader(bytes.NewReader(b))
				r, err := http.ReadRequest(from)
				require.NoError(t, err, "%q", b)
				require.False(t, r.Close)
				require.Empty(t, r.TransferEncoding)
				got := c.request
				require.Equal(t, []any{r.Method, r.RequestURI, r.Proto, r.Host, r.ContentLength, r.URL.Path, r.URL.RawPath, r.URL.RawQuery, r.URL.Host},
					[]any{got.Method, got.RequestURI, got.Proto, got.Host, got.ContentLength, got.URL.Path, got.URL.RawPath, got.URL.RawQuery, got.URL.Host})
				r.Header.Del("Content-Length")
				require.Equal(t, r.Header, got.Header)
				rest, err := io.ReadAll(from)
				require.NoError(t, err)
				require.Equal(t, string(rest), string(b[c.at:]))
			}
		}
	})
}

// Once a head is cached, parsing it allocates only for a changed request line.
func TestPlainAllocations(t *testing.T) {
	c := unserved()
	requests := [][]byte{
		[]byte(post("/v1/topics/orders/produce", "x")), []byte(post("/v1/topics/orders/produce", strings.Repeat("x", 1000))),
	}
	n := testing.AllocsPerRun(100, func() {
		for _, b := range requests {
			c.buf, c.at = b, 0
			if !c.parse() {
				t.Error("not plain")
			}
		}
	})
	require.Zero(t, n)
	require.NoError(t, context.Cause(c.request.Context()))
}
