package server

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// hasLoop says whether the event loop serves real sockets. Without epoll, net/http serves them all.
const hasLoop = runtime.GOOS == "linux"

func needsLoop(t *testing.T) {
	t.Helper()
	if !hasLoop {
		t.Skip("the event loop needs Linux")
	}
}

// dialDirect returns a connection and a reader for its responses.
func (s *served) dialDirect() (net.Conn, *bufio.Reader) {
	c := s.dial()
	return c, bufio.NewReader(c)
}

// ask sends a raw request and reads the response.
func ask(t testing.TB, c net.Conn, from *bufio.Reader, request string) (*http.Response, string) {
	t.Helper()
	_, err := io.WriteString(c, request)
	require.NoError(t, err)
	return responded(t, from, request)
}

func responded(t testing.TB, from *bufio.Reader, request string) (*http.Response, string) {
	t.Helper()
	method, _, _ := strings.Cut(request, " ")
	resp, err := http.ReadResponse(from, &http.Request{Method: method})
	require.NoError(t, err, request)
	body, err := io.ReadAll(resp.Body)
	require.NoError(t, err, request)
	return resp, string(body)
}

const plainTail = " HTTP/1.1\r\nHost: x\r\nX-Narad-Client: test\r\n"

func post(target, body string) string {
	return fmt.Sprintf("POST %s%sContent-Length: %d\r\n\r\n%s", target, plainTail, len(body), body)
}

func get(target string) string { return "GET " + target + plainTail + "\r\n" }

// The responses, and whether the connection stays open, are the same as with net/http.
func TestDirectRespondsAsNetHTTP(t *testing.T) {
	s := newServed(t, settings{})
	s.topic(`"name":"orders"`)
	s.topic(`"name":"none"`)
	s.topic(`"name":"jobs","tracked":true`)
	s.produceTo("orders", "?partition=2", `{"a":1}`)
	replay := "/v1/topics/orders/consume?partition=2&offset=0"
	require.Eventually(t, func() bool { return s.get(replay).status == 200 }, testTimeout, time.Millisecond)
	other := httptest.NewServer(s.server)
	defer other.Close()
	type end struct {
		status     int
		header     http.Header
		body       string
		closes     bool
		length     int64
		goesOn     bool
		afterwards int
	}
	run := func(addr, request string) (e end) {
		c, err := net.Dial("tcp", addr)
		require.NoError(t, err)
		defer c.Close()
		from := bufio.NewReader(c)
		resp, body := ask(t, c, from, request)
		resp.Header.Del("Date")
		e = end{status: resp.StatusCode, header: resp.Header, body: body, closes: resp.Close, length: resp.ContentLength}
		if _, err = io.WriteString(c, post("/v1/topics/none/ack?receipt_handle=0:0:1", "")); err != nil {
			return e
		}
		if resp, err := http.ReadResponse(from, nil); err == nil {
			e.goesOn, e.afterwards = true, resp.StatusCode
		}
		return e
	}
	big := strings.Repeat("x", 1<<20+1)
	for _, request := range []string{
		post("/v1/topics/orders/produce", `{"a":1}`),
		post("/v1/topics/orders/produce?partition=2&key=a%20b", `{"a":1}`),
		post("/v1/topics/orders/produce?partition=9", `{"a":1}`),
		post("/v1/topics/orders/produce?partition=", `{"a":1}`),
		post("/v1/topics/orders/produce?key=%zz", `{"a":1}`),
		post("/v1/topics/orders/produce", ""),
		post("/v1/topics/orders/produce", strings.Repeat("y", 100000)),
		post("/v1/topics/orders/produce", big),
		post("/v1/topics/nowhere/produce", "x"),
		post("/v1/topics/nowhere/produce", strings.Repeat("y", 3000)),
		post("/v1/topics/orders/produce/batch", `{"messages":[{"payload":1},{"payload":"b"}]}`),
		post("/v1/topics/orders/produce/batch", `{"messages":[`),
		post("/v1/topics/jobs/produce?id=a%20b&delay=1h", "x"),
		post("/v1/topics/jobs/produce?id=", "x"),
		post("/v1/topics/jobs/produce/batch", `{"messages":[{"payload":1,"id":"a"}]}`),
		post("/v1/topics/orders/produce?id=a", "x"),
		"POST /v1/topics/jobs/produce?id=a" + plainTail + "X-Narad-Header-A: 1\r\nx-narad-header-a: 2\r\nContent-Length: 1\r\n\r\nx",
		get(replay),
		get("/v1/topics/none/consume"),
		get("/v1/topics/none/consume?wait=10ms"),
		get("/v1/topics/none/consume?wait=x"),
		get("/v1/topics/none/consume?max=3"),
		get("/v1/topics/nowhere/consume"),
		get("/v1/topics/.hidden/consume"),
		get("/v1/topics//consume"),
		get("/v1/topics/none/produce"),
		get("/v1/topics/none/consume/x"),
		get("/v1/topics/no%6ee/consume"),
		get("/healthz"),
		get("/nowhere"),
		post("/v1/topics/none/consume", ""),
		post("/v1/topics/none/ack", ""),
		post("/v1/topics/none/ack?receipt_handle=0:0:1", "not read"),
		post("/v1/topics/none/ack?receipt_handle=0:0:1", big),
		post("/v1/topics/none/ack?receipt_handle=junk", ""),
		post("/v1/topics/none/ack", `{"receipt_handles":["0:0:1","junk"]}`),
		"POST /v1/topics/none/ack?receipt_handle=0:0:1" + plainTail + "\r\n",
		"POST /v1/topics/none/ack HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\nx", // 415
		"POST /v1/topics/none/ack HTTP/1.1\r\nContent-Length: 1\r\n\r\nx",            // no Host
		"POST /v1/topics/none/ack" + plainTail + "Content-Length: 1\r\nContent-Length: 1\r\n\r\nx",
		"POST /v1/topics/none/ack" + plainTail + "Content-Length: 1\r\nContent-Length: 2\r\n\r\nxx",
		"POST /v1/topics/none/ack" + plainTail + "Content-Length: +1\r\n\r\nx",
		"POST /v1/topics/none/ack" + plainTail + "Content-Length: 1 \r\n\r\nx",
		"POST /v1/topics/none/ack" + plainTail + "Transfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n",
		"POST /v1/topics/none/ack" + plainTail + "Transfer-Encoding: chunked\r\nContent-Length: 3\r\n\r\n1\r\nx\r\n0\r\n\r\n",
		"POST /v1/topics/none/ack" + plainTail + "Connection: close\r\nContent-Length: 1\r\n\r\nx",
		"POST /v1/topics/none/ack" + plainTail + "Connection: Keep-Alive\r\nContent-Length: 1\r\n\r\nx",
		"POST /v1/topics/none/ack" + plainTail + "X : y\r\nContent-Length: 1\r\n\r\nx",
		"POST /v1/topics/none/ack" + plainTail + " folded\r\nContent-Length: 1\r\n\r\nx",
		"POST /v1/topics/none/ack" + plainTail + "X: a\x01b\r\nContent-Length: 1\r\n\r\nx",
		"POST /v1/topics/none/ack" + plainTail + "Host: y\r\nContent-Length: 1\r\n\r\nx",
		"POST /v1/topics/none/ack HTTP/1.0\r\nHost: x\r\nX-Narad-Client: x\r\nContent-Length: 1\r\n\r\nx",
		"POST http://y/v1/topics/none/ack" + plainTail + "Content-Length: 1\r\n\r\nx",
		"GET /v1/topics/none/consume" + plainTail + "Content-Length: 4\r\n\r\nbody",
		"HEAD /v1/topics/none/consume" + plainTail + "\r\n",
	} {
		want := run(other.Listener.Addr().String(), request)
		require.Equal(t, want, run(s.addr, request), "%.200q", request)
	}
}

// A connection that mixes plain and other requests, fragmented or pipelined, gets all responses in
// order.
func TestDirectHandsOver(t *testing.T) {
	s := newServed(t, settings{})
	s.topic(`"name":"orders"`)
	produce := func(n int) string { return post("/v1/topics/orders/produce?partition=0", fmt.Sprintf(`{"n":%d}`, n)) }
	for _, sends := range [][]string{
		{produce(1), produce(2), get("/healthz"), produce(3)},
		{produce(1) + produce(2) + get("/healthz") + produce(3)},
		{produce(1)[:20], produce(1)[20:], produce(2), get("/healthz"), produce(3)},
		{produce(1)[:len(produce(1))-3], produce(1)[len(produce(1))-3:] + produce(2), get("/healthz")[:9], get("/healthz")[9:], produce(3)},
	} {
		c, from := s.dialDirect()
		for _, part := range sends {
			_, err := io.WriteString(c, part)
			require.NoError(t, err)
			time.Sleep(5 * time.Millisecond) // so that they are usually read separately
		}
		for _, want := range []int{202, 202, 200, 202} {
			resp, _ := responded(t, from, "GET")
			require.Equal(t, want, resp.StatusCode, "%q", sends)
		}
		c.Close()
		for _, n := range []int{1, 2, 3} {
			m := s.consumeOne("orders", "")
			require.Equal(t, fmt.Sprintf(`{"n":%d}`, n), string(m.Payload))
			require.Equal(t, 204, s.post("/v1/topics/orders/ack?receipt_handle="+m.Handle, "").status)
		}
	}
}

// Bytes sent during a long poll belong to the next request. The server must not mistake them for a
// disconnect.
func TestDirectParkedClientSends(t *testing.T) {
	inVirtualTime(t, settings{IdleTimeout: 100 * time.Millisecond}, func(t *testing.T, s *served) {
		s.topic(`"name":"orders"`)
		c, from := s.dialDirect()
		_, err := io.WriteString(c, get("/v1/topics/orders/consume?wait=400ms"))
		require.NoError(t, err)
		require.Eventually(t, func() bool { v, err := s.engine.Describe("orders"); return err == nil && v.Parked == 1 }, testTimeout, time.Millisecond)
		go io.WriteString(c, post("/v1/topics/orders/produce", "next"))
		for _, want := range []int{204, 202} {
			resp, _ := responded(t, from, "GET")
			require.Equal(t, want, resp.StatusCode)
		}
		require.Equal(t, int32(2), s.plain.Load())
	})
}

// A connection stays on the event loop through long polls and acks.
func TestDirectStaysDirect(t *testing.T) {
	needsLoop(t)
	s := newServed(t, settings{})
	s.topic(`"name":"orders"`)
	producer, fromProducer := s.dialDirect()
	consumer, fromConsumer := s.dialDirect()
	for range 50 {
		_, err := io.WriteString(consumer, get("/v1/topics/orders/consume?wait=10s"))
		require.NoError(t, err)
		require.Eventually(t, func() bool { v, err := s.engine.Describe("orders"); return err == nil && v.Parked == 1 }, testTimeout, time.Millisecond)
		resp, _ := ask(t, producer, fromProducer, post("/v1/topics/orders/produce", "x"))
		require.Equal(t, 202, resp.StatusCode)
		resp, body := responded(t, fromConsumer, "GET")
		require.Equal(t, 200, resp.StatusCode)
		resp, _ = ask(t, consumer, fromConsumer, post("/v1/topics/orders/ack?receipt_handle="+parseMessage(t, body).Handle, ""))
		require.Equal(t, 204, resp.StatusCode)
	}
	require.Equal(t, int32(150), s.plain.Load())
}

// INF-37 at this layer: a disconnect cancels the client's parked consume immediately.
func TestDirectDisconnectCancels(t *testing.T) {
	s := newServed(t, settings{})
	s.topic(`"name":"orders"`)
	parked := func(n int) func() bool {
		return func() bool { v, err := s.engine.Describe("orders"); return err == nil && v.Parked == n }
	}
	c, from := s.dialDirect()
	resp, _ := ask(t, c, from, post("/v1/topics/orders/ack?receipt_handle=0:0:1", ""))
	require.Equal(t, 410, resp.StatusCode)
	_, err := io.WriteString(c, get("/v1/topics/orders/consume?wait=10s"))
	require.NoError(t, err)
	require.Eventually(t, parked(1), testTimeout, time.Millisecond)
	began := time.Now()
	c.Close()
	require.Eventually(t, parked(0), testTimeout, time.Millisecond)
	require.Less(t, time.Since(began), 9*time.Second, "the consume kept waiting after its client disconnected")
}

// An idle connection is closed neither before the idle timeout nor long after it, however often its
// timer has fired early.
func TestDirectIdleTimeout(t *testing.T) {
	const idle = 400 * time.Millisecond
	inVirtualTime(t, settings{IdleTimeout: idle, HeaderTimeout: idle}, func(t *testing.T, s *served) {
		s.topic(`"name":"orders"`)
		c, from := s.dialDirect()
		var last time.Time
		for range 8 {
			resp, _ := ask(t, c, from, post("/v1/topics/orders/produce", "x"))
			require.Equal(t, 202, resp.StatusCode)
			last = time.Now()
			time.Sleep(idle / 4)
		}
		_, err := from.ReadByte()
		require.ErrorIs(t, err, io.EOF)
		require.Equal(t, idle, time.Since(last))

		silent := s.dial()
		_, err = silent.Read(make([]byte, 1))
		require.ErrorIs(t, err, io.EOF, "a connection that sends nothing is closed, too")
	})
}

// Shutdown closes idle connections immediately, and finishes requests in flight with Connection:
// close.
func TestDirectStop(t *testing.T) {
	s := newServed(t, settings{})
	s.topic(`"name":"orders"`)
	idle, fromIdle := s.dialDirect()
	resp, _ := ask(t, idle, fromIdle, post("/v1/topics/orders/ack?receipt_handle=0:0:1", ""))
	require.Equal(t, 410, resp.StatusCode)
	require.False(t, resp.Close)
	began := s.inside.Load()
	upload, fromUpload := s.dialDirect()
	request := post("/v1/topics/orders/produce", "whole")
	_, err := io.WriteString(upload, request[:len(request)-2])
	require.NoError(t, err)
	require.Eventually(t, func() bool { return s.inside.Load() == began+1 }, testTimeout, time.Millisecond)
	s.cancel()
	_, err = fromIdle.ReadByte()
	require.ErrorIs(t, err, io.EOF)
	select {
	case err := <-s.result:
		require.Fail(t, "the stop did not wait", "%v", err)
	case <-time.After(50 * time.Millisecond):
	}
	resp, _ = ask(t, upload, fromUpload, request[len(request)-2:])
	require.Equal(t, 202, resp.StatusCode)
	require.True(t, resp.Close)
	_, err = fromUpload.ReadByte()
	require.ErrorIs(t, err, io.EOF)
	require.NoError(t, s.stopped())
}
