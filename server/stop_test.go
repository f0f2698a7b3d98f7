package server

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// parked starts a long poll and returns a channel for its response.
func (s *served) parked(topic string) <-chan reply {
	responses := make(chan reply, 1)
	go func() {
		resp, err := (&http.Client{Transport: &http.Transport{}}).Get(s.url + "/v1/topics/" + topic + "/consume?wait=10s")
		if err != nil {
			responses <- reply{body: err.Error()}
			return
		}
		responses <- readReply(s.t, resp)
	}()
	return responses
}

// Graceful shutdown completes long polls, finishes requests in flight and accepts nothing new.
func TestGracefulStop(t *testing.T) {
	s := newServed(t, settings{})
	s.topic(`"name":"orders","visibility_timeout_ms":60000`)
	s.topic(`"name":"busy"`)
	s.produceTo("busy", "?partition=0", "held")
	held := s.consumeOne("busy", "")
	began := s.inside.Load()

	waiting := []<-chan reply{s.parked("orders"), s.parked("orders"), s.parked("orders")}
	upload := s.dial()
	_, err := io.WriteString(upload, "POST /v1/topics/orders/produce HTTP/1.1\r\nHost: x\r\nX-Narad-Client: x\r\nContent-Length: 8\r\n\r\nhalf")
	require.NoError(t, err)
	require.Eventually(t, func() bool { return s.inside.Load() == began+4 }, testTimeout, time.Millisecond)
	time.Sleep(200 * time.Millisecond)

	start := time.Now()
	s.cancel()
	for _, response := range waiting {
		r := <-response
		require.Equal(t, 204, r.status, r.body)
	}
	require.Less(t, time.Since(start), 9*time.Second, "parked consumes were waited for")

	// New connections are refused. Calling the handler directly shows what requests on open
	// connections get.
	require.Eventually(t, func() bool {
		c, err := net.Dial("tcp", s.addr)
		if err == nil {
			c.Close()
		}
		return err != nil
	}, testTimeout, time.Millisecond)
	direct := func(method, target string) *httptest.ResponseRecorder {
		w, r := httptest.NewRecorder(), httptest.NewRequest(method, target, nil)
		r.Header.Set("X-Narad-Client", "test")
		s.server.ServeHTTP(w, r)
		return w
	}
	require.Equal(t, 503, direct("GET", "/healthz").Code)
	consume := direct("GET", "/v1/topics/orders/consume")
	require.Equal(t, 503, consume.Code)
	require.Equal(t, "1", consume.Header().Get("Retry-After"))
	require.Equal(t, 204, direct("POST", "/v1/topics/busy/ack?receipt_handle="+held.Handle).Code, "finished work can be acknowledged")

	_, err = io.WriteString(upload, "full")
	require.NoError(t, err)
	resp, err := http.ReadResponse(bufio.NewReader(upload), nil)
	require.NoError(t, err)
	require.Equal(t, 202, resp.StatusCode)
	require.NoError(t, s.stopped())
	require.NoError(t, s.engine.Close())
}

// Shutdown waits for requests in flight no longer than the grace period.
func TestStopClosesBusyConnections(t *testing.T) {
	var logged bytes.Buffer
	s := newServed(t, settings{Grace: 200 * time.Millisecond, Logger: textLogger(&logged)})
	s.topic(`"name":"orders"`)
	began := s.inside.Load()
	upload := s.dial()
	_, err := io.WriteString(upload, "POST /v1/topics/orders/produce HTTP/1.1\r\nHost: x\r\nX-Narad-Client: x\r\nContent-Length: 8\r\n\r\nhalf")
	require.NoError(t, err)
	require.Eventually(t, func() bool { return s.inside.Load() == began+1 }, testTimeout, time.Millisecond)
	s.cancel()
	require.NoError(t, s.stopped())
	require.Contains(t, logged.String(), "grace period expired")
	response, _ := io.ReadAll(upload)
	require.NotContains(t, string(response), "202 Accepted")
}

// Serve reports a listener failure.
func TestServeFails(t *testing.T) {
	n := newNode(t, settings{})
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	ln.Close()
	require.Error(t, n.server.Serve(context.Background(), ln))
	require.True(t, n.server.broker.Stopping())
}

// A disconnect cancels the client's parked consume, and the next message goes to a live consumer.
func TestDisconnectCancels(t *testing.T) {
	s := newServed(t, settings{})
	s.topic(`"name":"orders","visibility_timeout_ms":60000`)
	parked := func(n int) func() bool {
		return func() bool { v, err := s.engine.Describe("orders"); return err == nil && v.Parked == n }
	}
	ctx, cancel := context.WithCancel(context.Background())
	req, err := http.NewRequestWithContext(ctx, "GET", s.url+"/v1/topics/orders/consume?wait=10s", nil)
	require.NoError(t, err)
	go s.http.Do(req)
	require.Eventually(t, parked(1), testTimeout, time.Millisecond)
	began := time.Now()
	cancel()
	require.Eventually(t, parked(0), testTimeout, time.Millisecond)
	require.Less(t, time.Since(began), 9*time.Second, "the consume kept waiting after its client disconnected")
	s.produceTo("orders", "", "for an existing user")
	require.Equal(t, int64(0), s.consumeOne("orders", "").Offset)
}

// brokenWriter is a connection that has failed.
type brokenWriter struct{ httptest.ResponseRecorder }

func (*brokenWriter) FlushError() error { return errors.New("connection reset") }

// INF-37 at this layer: a message leased for a disconnected or unwritable client is released
// immediately.
func TestUndeliverableMessageIsReleased(t *testing.T) {
	n := newNode(t, settings{})
	n.topic(`"name":"orders","visibility_timeout_ms":60000`)
	n.produceTo("orders", "?partition=0", "x")
	stored := func() bool { return n.get("/v1/topics/orders/consume?partition=0&offset=0").status == 200 }
	require.Eventually(t, stored, testTimeout, time.Millisecond)
	gone, leave := context.WithCancel(context.Background())
	leave()
	for _, c := range []struct {
		w   http.ResponseWriter
		ctx context.Context
	}{
		{httptest.NewRecorder(), gone},
		{&brokenWriter{*httptest.NewRecorder()}, context.Background()},
	} {
		r := httptest.NewRequestWithContext(c.ctx, "GET", "/v1/topics/orders/consume", nil)
		n.server.ServeHTTP(c.w, r)
	}
	m := n.consumeOne("orders", "")
	require.Equal(t, 204, n.post("/v1/topics/orders/ack?receipt_handle="+m.Handle, "").status)
}

// A panic in a handler means a broken invariant, perhaps with locks held, so the process exits
// (H6).
func TestPanicExitsProcess(t *testing.T) {
	if os.Getenv("NARAD_TEST_PANIC") == "1" {
		s := openNode(t, settings{}).server
		s.routes = http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic("planted") })
		web := httptest.NewServer(s)
		http.Get(web.URL)
		os.Exit(0) // reached only if the panic was swallowed
	}
	cmd := exec.Command(os.Args[0], "-test.run=^TestPanicExitsProcess$")
	cmd.Env = append(os.Environ(), "NARAD_TEST_PANIC=1", "TMPDIR="+t.TempDir()) // it cannot clean up
	out, err := cmd.CombinedOutput()
	var exit *exec.ExitError
	require.ErrorAs(t, err, &exit, "%s", out)
	require.NotZero(t, exit.ExitCode())
	require.Contains(t, string(out), "planted")
	require.Contains(t, string(out), "stop_test.go", "the stack of the panic itself")
}

func textLogger(w io.Writer) *slog.Logger {
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: slog.LevelDebug}))
}
