package plainhttp

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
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

// newServer returns a server that has no listener and treats every path as plain.
func newServer() *Server {
	return &Server{
		web: &http.Server{
			MaxHeaderBytes: 64 << 10, ReadHeaderTimeout: 5 * time.Second, ReadTimeout: 10 * time.Second,
			WriteTimeout: 30 * time.Second, IdleTimeout: time.Minute,
		},
		isPlain: func(string, string) bool { return true },
		others:  newHandover(nil),
		conns:   map[*conn]struct{}{},
	}
}

// pipeConn returns a connection that is not being served, and its client end.
func pipeConn(t testing.TB) (*conn, net.Conn) {
	client, server := net.Pipe()
	t.Cleanup(func() {
		client.Close()
		server.Close()
	})
	return newConn(newServer(), server), client
}

// A client that is always pipelining does not grow the connection's buffer.
func TestBufferDoesNotGrow(t *testing.T) {
	c, client := pipeConn(t)
	request := get("/v1/topics/orders/consume?wait=1ms")
	stream := strings.Repeat(request, 2*bufferSize/len(request))
	c.buf = append(c.buf, stream[:bufferSize]...)
	require.True(t, c.parse())
	c.inside = true
	<-func() chan struct{} {
		c.watchClient()
		_, err := io.WriteString(client, stream[bufferSize:bufferSize+1])
		require.NoError(t, err)
		return c.watch
	}()
	c.unwatch()
	require.Equal(t, bufferSize, cap(c.buf))
	require.Equal(t, stream[len(request):bufferSize+1], string(c.buf[c.at:]))
	require.False(t, c.begun, "there is more than that byte: it may be a whole request")
}

// Long or numerous headers are left to net/http, because an idle connection keeps its heads in
// memory.
func TestPlainHeadsAreSmall(t *testing.T) {
	c, _ := pipeConn(t)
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
	c, _ := pipeConn(t)
	c.began = time.Now().Add(-time.Hour)
	before := time.Now().Truncate(time.Second)
	_, text, _ := strings.Cut(string(c.response.appendHead(nil, 0, false)), "\r\nDate: ")
	text, _, _ = strings.Cut(text, "\r\n")
	at, err := http.ParseTime(text)
	require.NoError(t, err)
	require.False(t, at.Before(before), text)
}

// The first request's header timeout starts when the connection opens, even if net/http reads the
// rest of the head.
func TestHeaderTimeoutIsHandedOver(t *testing.T) {
	const timeout = 5 * time.Second
	c, client := pipeConn(t)
	opened := time.Now().Add(-2 * time.Second)
	c.since, c.headBy = opened, opened.Add(timeout)
	go c.serve()
	_, err := io.WriteString(client, "POST /v1/to")
	require.NoError(t, err)
	handed, err := c.server.others.Accept()
	require.NoError(t, err)
	r := handed.(*replayed)
	require.Equal(t, opened.Add(timeout), r.headBy)
	set := &deadlines{Conn: r.Conn}
	r.Conn = set
	later := time.Now().Add(time.Minute)
	require.NoError(t, r.SetReadDeadline(later))
	require.NoError(t, r.SetReadDeadline(later))
	require.Equal(t, []time.Time{opened.Add(timeout), later}, set.reads)
}

// deadlines records the deadlines that are set.
type deadlines struct {
	net.Conn
	reads []time.Time
}

func (d *deadlines) SetReadDeadline(at time.Time) error {
	d.reads = append(d.reads, at)
	return nil
}

// As with net/http, the first request's ReadTimeout starts when the connection opens.
func TestReadTimeoutBeginsWithTheConnection(t *testing.T) {
	const timeout = 10 * time.Second
	c, client := pipeConn(t)
	request := post("/v1/topics/orders/produce", "xy")
	c.buf = append(c.buf, request[:len(request)-1]...)
	opened := time.Now().Add(-3 * time.Second)
	c.since, c.began = opened, time.Now()
	require.True(t, c.parse())
	go io.WriteString(client, "y")
	body, err := io.ReadAll(&c.body)
	require.NoError(t, err)
	require.Equal(t, "xy", string(body))
	require.Equal(t, opened.Add(timeout), c.readBy.real)
}

func TestLazyDeadline(t *testing.T) {
	var set []time.Time
	l := lazyDeadline{set: func(at time.Time) error { set = append(set, at); return nil }}
	start := time.Now().Add(-time.Hour)
	l.want(start, 10*time.Second)
	l.want(start.Add(time.Second), 10*time.Second)
	l.want(start.Add(4*time.Second), 10*time.Second)
	require.Equal(t, []time.Time{start.Add(10 * time.Second)}, set)
	l.want(start.Add(6*time.Second), 10*time.Second)
	require.Len(t, set, 2, "a deadline less than half the timeout away is reset")
	l.want(start.Add(7*time.Second), time.Second)
	require.Equal(t, start.Add(8*time.Second), set[2], "an earlier deadline is always set")

	require.False(t, l.early(os.ErrDeadlineExceeded), "the real one has passed")
	l.want(time.Now(), time.Hour)
	require.False(t, l.early(io.EOF))
	n := len(set)
	require.True(t, l.early(os.ErrDeadlineExceeded))
	require.Equal(t, l.real, set[n])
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
	s := newServer()
	f.Fuzz(func(t *testing.T, first, second []byte) {
		client, server := net.Pipe()
		defer client.Close()
		defer server.Close()
		c := newConn(s, server)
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
	c, _ := pipeConn(t)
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
