package server

import (
	"bytes"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/server/internal/admit"
)

// hold takes n bytes of memory as the tenant that the tests' clients are.
func (s *served) hold(n int64) *admit.Claim {
	c := &admit.Claim{Pool: s.server.broker.Limits().Memory, Tenant: admit.Tenant{Name: "127.0.0.1"}}
	require.NoError(s.t, c.Wait(s.t.Context(), n, testTimeout))
	return c
}

// awaitHeld waits until n bytes are held. A response can arrive before its memory is released.
func (s *served) awaitHeld(n int64) {
	require.Eventually(s.t, func() bool { return s.server.broker.Limits().Memory.Held() == n }, testTimeout, time.Millisecond)
}

// Bodies that do not fit in memory queue up. A request that times out gets a 503 once it has sent
// its whole body, and its connection stays usable.
func TestBodiesShareMemory(t *testing.T) {
	s := newServed(t, settings{MemoryBytes: 2 << 20, ReadTimeout: testTimeout})
	s.server.broker.Limits().Timeout = 200 * time.Millisecond
	s.topic(`"name":"orders"`)
	half := strings.Repeat("x", 1<<20)
	const clients = 12
	statuses := make(chan int, clients)
	for range clients {
		go func() {
			req, _ := http.NewRequest("POST", s.url+"/v1/topics/orders/produce?partition=0", strings.NewReader(half))
			req.Header.Set("X-Narad-Client", "test")
			resp, err := s.http.Do(req)
			if err != nil {
				statuses <- 0
				return
			}
			resp.Body.Close()
			statuses <- resp.StatusCode
		}()
	}
	for range clients {
		require.Contains(t, []int{202, 503}, <-statuses)
	}
	s.awaitHeld(0)

	held := s.hold(2 << 20) // other requests hold all of it
	for _, path := range []string{"/v1/topics/orders/produce", "/v1/topics/orders/produce/batch"} {
		c, from := s.dialDirect()
		resp, text := ask(t, c, from, post(path, half))
		require.Equal(t, 503, resp.StatusCode, text)
		require.Equal(t, "1", resp.Header.Get("Retry-After"))
		resp, _ = ask(t, c, from, get("/healthz"))
		require.Equal(t, 200, resp.StatusCode, "the connection stays usable")
	}
	held.Release()
	require.Equal(t, 202, s.post("/v1/topics/orders/produce", half).status)
	// A body larger than the whole limit is still accepted.
	batch := `{"messages":[{"payload":1}]` + strings.Repeat(" ", 5<<20) + `}`
	require.Equal(t, 202, s.post("/v1/topics/orders/produce/batch", batch).status)
	s.awaitHeld(0)
}

// A message is released for the next consumer if there is no memory for its response.
func TestResponsesShareMemory(t *testing.T) {
	s := newServed(t, settings{MemoryBytes: 1 << 20})
	s.server.broker.Limits().Timeout = 200 * time.Millisecond
	s.topic(`"name":"orders","visibility_timeout_ms":600000`)
	payload := bytes.Repeat([]byte("1"), 100_000)
	for range 3 {
		s.produceTo("orders", "?partition=0", string(payload))
	}
	require.Eventually(t, func() bool { return s.get("/v1/topics/orders/consume?partition=0&offset=2").status == 200 }, testTimeout, time.Millisecond)
	held := s.hold(1 << 20)
	for _, query := range []string{"", "?max=3", "?partition=0&offset=0"} {
		r := s.do("GET", "/v1/topics/orders/consume"+query, nil, asClient)
		require.Equal(t, 503, r.status, query)
		require.Equal(t, "1", r.header.Get("Retry-After"))
	}
	held.Shrink(1<<20 - 300_000) // enough for two messages
	for _, count := range []int{2, 1} {
		s.awaitHeld(1<<20 - 300_000)
		r := s.do("GET", "/v1/topics/orders/consume?max=3", nil, asClient)
		require.Equal(t, 200, r.status)
		require.Equal(t, count, strings.Count(r.body, `"receipt_handle"`))
	}
	held.Release()
	s.awaitHeld(0)
}
