package server

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
)

// transcript sends pieces to a server, half-closes, and returns all responses in comparable form.
func transcript(t *testing.T, c net.Conn, pieces ...string) (responses []string) {
	t.Helper()
	defer c.Close()
	require.NoError(t, c.SetDeadline(time.Now().Add(testTimeout)))
	for i, p := range pieces {
		if i > 0 {
			time.Sleep(20 * time.Millisecond) // so that they are usually read separately
		}
		if _, err := io.WriteString(c, p); err != nil {
			break // already closed
		}
	}
	_ = tcpOf(c).CloseWrite()
	for from := bufio.NewReader(c); ; {
		resp, err := http.ReadResponse(from, nil)
		if err != nil {
			return responses
		}
		body, err := io.ReadAll(resp.Body)
		if resp.ContentLength < 0 && errors.Is(err, syscall.ECONNRESET) {
			err = nil // the close ends this body, and shows up as a reset if input was unread
		}
		resp.Header.Del("Date")
		responses = append(responses, fmt.Sprint(resp.Status, resp.Header, resp.ContentLength, resp.Close, string(body), err))
	}
}

func (s *served) open(t *testing.T) net.Conn {
	c, err := s.connect("tcp", s.addr)
	require.NoError(t, err)
	return c
}

func dialOther(t *testing.T, other *httptest.Server) net.Conn {
	c, err := net.Dial("tcp", other.Listener.Addr().String())
	require.NoError(t, err)
	return c
}

// last is a final request that makes both servers close the connection in the same way.
const last = "GET /healthz HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"

// Fragmented, late and oversized requests, and those that follow them, get the same responses as
// from net/http. One difference is known: if the handler needs a body that ends early, net/http
// does not send Connection: close.
func TestDirectPiecesAsNetHTTP(t *testing.T) {
	needsLoop(t)
	testsize.Require(t, testsize.Medium)
	withAndWithoutTLS(t, settings{MaxProducesPerIdentity: 2}, testPieces)
}

func testPieces(t *testing.T, s *served) {
	s.topic(`"name":"orders"`)
	s.topic(`"name":"none"`)
	other := httptest.NewServer(s.server)
	defer other.Close()
	ack := post("/v1/topics/none/ack?receipt_handle=0:0:1", "")
	produce := post("/v1/topics/orders/produce?partition=0", "x")
	body := strings.Repeat("y", 100000)
	refused := func(target, body string) []string {
		r := post(target, body)
		at := len(r) - len(body)/2
		return []string{r[:at], r[at:] + ack, last}
	}
	foreign := strings.ReplaceAll(post("/v1/topics/orders/produce", body), clientHeader, "X-Other")
	for name, pieces := range map[string][]string{
		"newline after a POST":           {produce + "\r\n", ack, last},
		"and more of them":               {produce + "\r\n\r\n" + ack + "\n" + last},
		"too many":                       {produce + "\r\n\r\n\r\n" + ack, last},
		"one by one":                     {produce, "\r", "\n", "\r", ack, last},
		"one by one, too many":           {produce, "\r\n", "\r\n", "\r\n", ack, last},
		"behind a GET":                   {get("/v1/topics/none/consume") + "\r\n", ack, last},
		"before all":                     {"\r\n" + ack, last},
		"404 before the body is there":   refused("/v1/topics/nowhere/produce", body),
		"404 with little missing":        refused("/v1/topics/nowhere/produce/batch", "12345678"),
		"400 before the body is there":   refused("/v1/topics/orders/produce?partition=", body),
		"410 with a body":                refused("/v1/topics/none/ack?receipt_handle=0:0:1", body),
		"largest drained body":           refused("/v1/topics/nowhere/produce", strings.Repeat("y", 250000)),
		"413":                            refused("/v1/topics/none/ack", body),
		"415":                            {foreign[:200], foreign[200:] + ack, last},
		"a refused body that ends early": {ack + post("/v1/topics/nowhere/produce", body)[:2000]},
		"client half-close":              {get("/v1/topics/none/consume?wait=10s") + produce + ack},
		"sent while a consume waits":     {get("/v1/topics/none/consume?wait=200ms"), produce, ack + last},
		"the last byte while one waits":  {get("/v1/topics/none/consume?wait=200ms") + ack[:len(ack)-1], ack[len(ack)-1:], last},
		"of a body":                      {get("/v1/topics/none/consume?wait=200ms") + produce[:len(produce)-1], produce[len(produce)-1:], last},
		"the first byte while one waits": {get("/v1/topics/none/consume?wait=200ms"), produce[:1], produce[1:], last},
		"a head in three pieces":         {ack, produce[:1], produce[1:40], produce[40:] + last},
		"many at once":                   {strings.Repeat(produce+get("/v1/topics/none/consume")+ack, 100) + last},
		"other routes in between":        {ack + get("/v1/topics/none") + ack + get("/nowhere") + ack + last},
		"chunks, then a plain one":       {"POST /v1/topics/orders/produce" + plainTail + "Transfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n" + produce, last},
		"chunks that hide a request":     {"POST /v1/topics/orders/produce" + plainTail + fmt.Sprintf("Content-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n%s", produce), last},
		"HTTP/2":                         {"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"},
		"a wait for 100":                 {"POST /v1/topics/orders/produce" + plainTail + "Expect: 100-continue\r\nContent-Length: 1\r\n\r\n", "x", last},
		"address with an escaped dot":    {get("/v1/topics/%2e%2e/consume") + last},
	} {
		want := transcript(t, dialOther(t, other), pieces...)
		require.Equal(t, want, transcript(t, s.open(t), pieces...), "%s", name)
		if name != "HTTP/2" {
			require.NotEmpty(t, want, name)
		}
	}
	require.Positive(t, s.plain.Load())
}

// Inserting or deleting a byte anywhere in a request has the same effect on both servers, for that
// request and the next.
func TestDirectMutatedAsNetHTTP(t *testing.T) { withAndWithoutTLS(t, settings{}, testMutated) }

func testMutated(t *testing.T, s *served) {
	s.topic(`"name":"none"`)
	other := httptest.NewServer(s.server)
	defer other.Close()
	base := "POST /v1/topics/none/ack?receipt_handle=0:0:1 HTTP/1.1\r\nHost: x:1\r\nX-Narad-Client: x\r\nContent-Length: 3\r\n\r\nabc"
	behind := "GET /v1/topics/none/consume" + plainTail + "\r\n"
	inserts := []string{"", "\x00", " ", "\t", "\r", "\n", "\r\n", ":", "1", ";", "%", "\x7f", "\xc3", ",", "+", "\r\nContent-Length: 4", "\r\n x"}
	for at := 0; at < len(base); at += testsize.Pick(17, 5, 1) {
		for _, ins := range inserts {
			mutated := base[:at] + ins + base[at:]
			if ins == "" {
				mutated = base[:at] + base[at+1:]
			}
			// The first head is cached. A mutated head must not match it.
			for _, script := range []string{mutated + behind, base + mutated + behind} {
				want := transcript(t, dialOther(t, other), script)
				require.Equal(t, want, transcript(t, s.open(t), script), "%q", script)
			}
		}
	}
}

// Nothing follows a partially written response: a client would read it as the remainder.
func TestDirectNothingAfterPartialResponse(t *testing.T) {
	inVirtualTime(t, settings{WriteTimeout: time.Second}, func(t *testing.T, s *served) {
		s.topic(`"name":"orders","visibility_timeout_ms":600000`)
		const count = 4
		for range count {
			s.produceTo("orders", "?partition=0", strings.Repeat("\xff", 1<<20))
		}
		s.awaitStored("orders", count)
		c := s.dial()
		_, err := io.WriteString(c, get("/v1/topics/orders/consume?max=100")+post("/v1/topics/orders/ack?receipt_handle=0:0:1", ""))
		require.NoError(t, err)
		_, err = io.ReadFull(c, make([]byte, 4096))
		require.NoError(t, err)
		leases := func() int {
			stats, err := s.engine.Stats("orders")
			require.NoError(t, err)
			return stats[0].Leases
		}
		require.Equal(t, count, leases())
		require.Eventually(t, func() bool { return leases() == 0 }, testTimeout, time.Millisecond, "they are released when the response cannot be sent")
		// The emulated socket offers what it had accepted until the server has closed it.
		synctest.Wait()
		rest, err := io.ReadAll(c)
		require.NoError(t, err)
		require.Empty(t, rest)
	})
}

// A rejected batch holds none of the budget while its remainder is drained.
func TestDirectRefusedBatchHoldsNothing(t *testing.T) {
	needsLoop(t)
	const budget = 1 << 20
	s := newServed(t, settings{MaxBatchBodyBytes: budget, ReadTimeout: testTimeout})
	s.topic(`"name":"orders"`)
	body := strings.Repeat(" ", 2<<20+100_000)
	request := post("/v1/topics/orders/produce/batch", body)
	rest := request[len(request)-90_000:]
	c, from := s.dialDirect()
	_, err := io.WriteString(c, request[:len(request)-len(rest)])
	require.NoError(t, err)
	require.Eventually(t, func() bool { return s.plain.Load() == 1 && s.ended.Load() == s.inside.Load() }, testTimeout, time.Millisecond)
	require.Zero(t, s.server.broker.Limits().BatchBodies.Held())
	resp, text := ask(t, c, from, rest)
	require.Equal(t, 503, resp.StatusCode, text)
	require.Equal(t, "application/json", resp.Header.Get("Content-Type"))
	resp, _ = ask(t, c, from, post("/v1/topics/orders/produce", "x"))
	require.Equal(t, 202, resp.StatusCode, "the connection stays usable")
}

// NoDirect disables the event loop, so net/http serves every request.
func TestNoDirect(t *testing.T) {
	s := newServed(t, settings{NoDirect: true})
	s.topic(`"name":"orders"`)
	c, from := s.dialDirect()
	resp, _ := ask(t, c, from, post("/v1/topics/orders/produce", "x"))
	require.Equal(t, 202, resp.StatusCode)
	require.Zero(t, s.plain.Load())
	s.cancel()
	require.NoError(t, s.stopped())
}

// FuzzTransports compares the responses of the event loop and of net/http to any input.
func FuzzTransports(f *testing.F) {
	ack, produce := post("/v1/topics/none/ack?receipt_handle=0:0:1", ""), post("/v1/topics/sink/produce", "x")
	for _, script := range []string{produce + ack, produce + "\r\n" + produce + last, get("/v1/topics/none/consume") + produce} {
		f.Add(script)
	}
	s := newServed(f, settings{MaxConsumeWait: time.Millisecond})
	s.topic(`"name":"none"`)
	s.topic(`"name":"sink"`)
	// Other routes have state, which would make the second run differ.
	s.server.routes = http.NotFoundHandler()
	other := httptest.NewServer(s.server)
	f.Cleanup(other.Close)
	f.Fuzz(func(t *testing.T, script string) {
		if strings.Contains(script, "none/produce") || strings.Contains(script, "sink/consume") {
			t.Skip("the second run would see the first one's messages")
		}
		// The padding completes a short body, which is the one known difference, and ends in a 400.
		script += strings.Repeat("\x00", 1000) + "\r\n\r\n"
		if longBody.MatchString(script) {
			t.Skip("the body may end early")
		}
		require.Equal(t, transcript(t, dialOther(t, other), script), transcript(t, s.open(t), script))
	})
}

var longBody = regexp.MustCompile(`(?i)content-length:\s*\d{4}`)
