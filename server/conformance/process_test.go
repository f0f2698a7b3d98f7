package conformance

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
)

// openServer starts the binary with security off.
func openServer(t *testing.T, more ...string) *process {
	t.Helper()
	return start(t, append([]string{"NARAD_SECURITY_ENABLED=false"}, more...)...)
}

// ask sends one request over a new connection and returns the connection, which stays open.
func (p *process) ask(request string) (net.Conn, *bufio.Reader) {
	p.t.Helper()
	c, err := net.Dial("tcp", p.addr)
	require.NoError(p.t, err)
	p.t.Cleanup(func() { c.Close() })
	require.NoError(p.t, c.SetDeadline(time.Now().Add(stepTimeout)))
	_, err = io.WriteString(c, request)
	require.NoError(p.t, err)
	return c, bufio.NewReader(c)
}

// awaitInFlight waits until the metrics show n requests in flight.
func (p *process) awaitInFlight(n int) {
	p.t.Helper()
	want := fmt.Sprintf("\nnarad_http_requests_in_flight %d\n", n+1) // plus the scrape itself
	require.Eventually(p.t, func() bool {
		resp, err := http.Get("http://" + p.addr + "/metrics")
		require.NoError(p.t, err)
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		require.NoError(p.t, err)
		return strings.Contains(string(text), want)
	}, stepTimeout, 10*time.Millisecond)
}

// readResponse reads one response.
func readResponse(t *testing.T, r *bufio.Reader) (*http.Response, string) {
	t.Helper()
	resp, err := http.ReadResponse(r, nil)
	require.NoError(t, err)
	body, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	return resp, string(body)
}

const (
	createOrders = "POST /v1/topics HTTP/1.1\r\nHost: x\r\nX-Narad-Client: x\r\nContent-Length: 17\r\n\r\n{\"name\":\"orders\"}"
	produceHello = "POST /v1/topics/orders/produce HTTP/1.1\r\nHost: x\r\nX-Narad-Client: x\r\nContent-Length: 5\r\n\r\nhello"
)

// During graceful shutdown, long polls get 204, health and readiness turn 503, and acks on open
// connections still succeed. No more messages are delivered.
func TestStop(t *testing.T) {
	testsize.Require(t, testsize.Medium) // builds the binary
	t.Parallel()
	p := openServer(t)
	open, responses := p.ask(createOrders)
	resp, _ := readResponse(t, responses)
	require.Equal(t, 201, resp.StatusCode)
	send := func(request string) (*http.Response, string) {
		_, err := io.WriteString(open, request)
		require.NoError(t, err)
		return readResponse(t, responses)
	}
	resp, _ = send(produceHello)
	require.Equal(t, 202, resp.StatusCode)
	resp, body := send("GET /v1/topics/orders/consume?wait=10s HTTP/1.1\r\nHost: x\r\n\r\n")
	require.Equal(t, 200, resp.StatusCode)
	_, handle, _ := strings.Cut(body, `"receipt_handle":"`)
	handle, _, _ = strings.Cut(handle, `"`)

	// The server does not exit while receiving a request. This ack is sent in two halves.
	_, err := fmt.Fprintf(open, "POST /v1/topics/orders/ack HTTP/1.1\r\nHost: x\r\nX-Narad-Client: x\r\nContent-Length: 100\r\n\r\n{\"receipt_handles\":[%q", handle)
	require.NoError(t, err)
	_, parked := p.ask("GET /v1/topics/orders/consume?wait=10s HTTP/1.1\r\nHost: x\r\n\r\n")
	late, lateResponses := p.ask("GET /readyz HTTP/1.1\r\nHost: x\r\n\r\n")
	resp, _ = readResponse(t, lateResponses)
	require.Equal(t, 200, resp.StatusCode)
	half := "POST /v1/topics/orders/produce HTTP/1.1\r\nHost: x\r\nX-Narad-Client: x\r\nContent-Length: 5\r\n\r\nhe"
	_, err = io.WriteString(late, half) // an unfinished request keeps this connection open too
	require.NoError(t, err)

	p.awaitInFlight(3)
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGTERM))
	resp, body = readResponse(t, parked)
	require.Equal(t, 204, resp.StatusCode, body)
	_, err = io.WriteString(late, "llo")
	require.NoError(t, err)
	resp, _ = readResponse(t, lateResponses)
	require.Equal(t, 202, resp.StatusCode, "in-flight requests complete")
	_, err = io.WriteString(open, "]}"+strings.Repeat(" ", 100-len(`{"receipt_handles":["`)-len(handle)-len(`"]}`)))
	require.NoError(t, err)
	resp, body = readResponse(t, responses)
	require.Equal(t, 200, resp.StatusCode, body)
	require.Equal(t, `{"results":[{"status":204}]}`+"\n", body, "acks are served to the end")
	select {
	case <-p.gone:
	case <-time.After(processTimeout):
		require.Fail(t, "the server does not end")
	}
	require.Zero(t, p.cmd.ProcessState.ExitCode(), p.log.String())
}

// Once the disk is full, produces get 500 until a restart, while consumes and acks still work.
func TestProduceFailed(t *testing.T) {
	testsize.Require(t, testsize.Medium) // builds the binary
	t.Parallel()
	path, err := testcluster.Binary()
	require.NoError(t, err)
	// No file may grow beyond 4 MiB (ulimit counts KiB here). The ingress WAL hits the limit first.
	p := startCommand(t, exec.Command("bash", "-c", `ulimit -f 4096; exec "$0" serve --addr 127.0.0.1:0 --data-dir data`, path), "NARAD_SECURITY_ENABLED=false")
	target := Target{URL: "http://" + p.addr}
	one := int(1 << 20)
	run := func(steps ...Step) error { return Run(t.Context(), target, Case{Steps: steps}) }
	text := func(s string) *string { return &s }
	require.NoError(t, run(Step{Do: "POST /v1/topics", JSON: []byte(`{"name":"orders","visibility_timeout_ms":600000}`), Expect: Expect{Status: 201}},
		Step{Do: "POST /v1/topics/orders/produce?partition=0", Text: text("first"), Expect: Expect{Status: 202}},
		Step{Do: "GET /v1/topics/orders/consume?wait=10s", Expect: Expect{Status: 200}, Save: map[string]string{"h": "receipt_handle"}},
		Step{Do: "POST /v1/topics/orders/ack?receipt_handle=${h}&extend=0", Expect: Expect{Status: 204}}))
	failed := Expect{Status: 500, JSON: []byte(`{"error":"produce failed"}`)}
	require.NoError(t, run(Step{Do: "POST /v1/topics/orders/produce?partition=1", Repeat: &Repeat{Text: "x", Times: one}, Expect: failed, Retry: true}))
	require.NoError(t, run(
		Step{Do: "POST /v1/topics/orders/produce?partition=1", Text: text("small"), Expect: failed, About: "it is latched"},
		Step{Do: "POST /v1/topics/orders/produce/batch", JSON: []byte(`{"messages":[{"payload":1}]}`), Expect: failed},
		Step{Do: "GET /v1/topics/orders/consume?partition=0", Expect: Expect{Status: 200, JSON: []byte(`{"payload":"first"}`)}, Save: map[string]string{"h": "receipt_handle"}},
		Step{Do: "POST /v1/topics/orders/ack?receipt_handle=${h}", Expect: Expect{Status: 204}},
		Step{Do: "GET /healthz", Expect: Expect{Status: 200}}))
}

// If a client disconnects while its consume is waiting, the next consumer gets the message
// immediately, regardless of the visibility timeout.
func TestClientLeaves(t *testing.T) {
	testsize.Require(t, testsize.Medium) // builds the binary
	t.Parallel()
	p := openServer(t)
	body := `{"name":"orders","visibility_timeout_ms":3600000}`
	c, r := p.ask(fmt.Sprintf("POST /v1/topics HTTP/1.1\r\nHost: x\r\nX-Narad-Client: x\r\nContent-Length: %d\r\n\r\n%s", len(body), body))
	resp, _ := readResponse(t, r)
	require.Equal(t, 201, resp.StatusCode)
	for range 20 {
		gone, _ := p.ask("GET /v1/topics/orders/consume?wait=10s HTTP/1.1\r\nHost: x\r\n\r\n")
		gone.Close()
	}
	// If the server writes to the socket before it notices the disconnect, the message counts as
	// delivered, so wait until it has noticed.
	p.awaitInFlight(0)
	_, err := io.WriteString(c, produceHello)
	require.NoError(t, err)
	resp, _ = readResponse(t, r)
	require.Equal(t, 202, resp.StatusCode)
	deadline := time.Now().Add(stepTimeout)
	for status := 0; status != 200; {
		require.True(t, time.Now().Before(deadline), "the message is still leased to a disconnected client")
		_, err := io.WriteString(c, "GET /v1/topics/orders/consume?wait=1s HTTP/1.1\r\nHost: x\r\n\r\n")
		require.NoError(t, err)
		resp, _ = readResponse(t, r)
		status = resp.StatusCode
	}
}
