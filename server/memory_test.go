package server

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// hasFree reports whether exactly n bytes are free. It holds them briefly to find out.
func (m *memory) hasFree(n int64) bool {
	if m.TryAcquire(n + 1) {
		m.Release(n + 1)
		return false
	}
	if !m.TryAcquire(n) {
		return false
	}
	m.Release(n)
	return true
}

func TestMemoryIsServedInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Server{memory: newMemory(10)}
		newExchange := func() *exchange { return &exchange{s: s, ResponseWriter: httptest.NewRecorder()} }
		first, large, small := newExchange(), newExchange(), newExchange()
		require.NoError(t, first.reserve(8))
		require.ErrorIs(t, newExchange().reserve(3), errNoMemory)

		largeDone, smallDone := make(chan error, 1), make(chan error, 1)
		go func() { largeDone <- large.reserve(9) }()
		synctest.Wait()
		go func() { smallDone <- small.reserve(2) }()
		synctest.Wait()
		require.False(t, newExchange().tryReserve(1), "must not overtake waiting requests")
		first.shrinkReservation(0)
		require.NoError(t, <-largeDone)
		synctest.Wait()
		require.Empty(t, smallDone)
		large.shrinkReservation(0)
		require.NoError(t, <-smallDone)
		small.shrinkReservation(0)
		require.True(t, s.memory.hasFree(10))
	})
}

// Bodies that do not fit in memory queue up. A request that times out gets a 503 once it has sent
// its whole body, and its connection stays usable.
func TestBodiesShareMemory(t *testing.T) {
	s := newServed(t, Options{MemoryBytes: 2 << 20, ReadTimeout: testTimeout})
	s.server.memory.timeout = 200 * time.Millisecond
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
	require.Eventually(t, func() bool { return s.server.memory.hasFree(2 << 20) }, testTimeout, time.Millisecond)

	require.True(t, s.server.memory.TryAcquire(2<<20)) // other requests hold all of it
	for _, path := range []string{"/v1/topics/orders/produce", "/v1/topics/orders/produce/batch"} {
		c, from := s.dialDirect()
		resp, text := ask(t, c, from, post(path, half))
		require.Equal(t, 503, resp.StatusCode, text)
		require.Equal(t, "1", resp.Header.Get("Retry-After"))
		resp, _ = ask(t, c, from, get("/healthz"))
		require.Equal(t, 200, resp.StatusCode, "the connection stays usable")
	}
	s.server.memory.Release(2 << 20)
	require.Equal(t, 202, s.post("/v1/topics/orders/produce", half).status)
	// A body larger than the whole limit is still accepted.
	batch := `{"messages":[{"payload":1}]` + strings.Repeat(" ", 5<<20) + `}`
	require.Equal(t, 202, s.post("/v1/topics/orders/produce/batch", batch).status)
	// The response can arrive before the exchange releases its memory.
	require.Eventually(t, func() bool { return s.server.memory.hasFree(2 << 20) }, testTimeout, time.Millisecond)
}

// A message is released for the next consumer if there is no memory for its response.
func TestResponsesShareMemory(t *testing.T) {
	s := newServed(t, Options{MemoryBytes: 1 << 20})
	s.server.memory.timeout = 200 * time.Millisecond
	s.topic(`"name":"orders","visibility_timeout_ms":600000`)
	payload := bytes.Repeat([]byte("1"), 100_000)
	for range 3 {
		s.produceTo("orders", "?partition=0", string(payload))
	}
	require.Eventually(t, func() bool { return s.get("/v1/topics/orders/consume?partition=0&offset=2").status == 200 }, testTimeout, time.Millisecond)
	// The response can arrive before the exchange releases its memory.
	require.Eventually(t, func() bool { return s.server.memory.TryAcquire(1 << 20) }, testTimeout, time.Millisecond)
	for _, query := range []string{"", "?max=3", "?partition=0&offset=0"} {
		r := s.do("GET", "/v1/topics/orders/consume"+query, nil, asClient)
		require.Equal(t, 503, r.status, query)
		require.Equal(t, "1", r.header.Get("Retry-After"))
	}
	s.server.memory.Release(300_000) // enough for two messages
	for _, count := range []int{2, 1} {
		require.Eventually(t, func() bool { return s.server.memory.hasFree(300_000) }, testTimeout, time.Millisecond)
		r := s.do("GET", "/v1/topics/orders/consume?max=3", nil, asClient)
		require.Equal(t, 200, r.status)
		require.Equal(t, count, strings.Count(r.body, `"receipt_handle"`))
	}
	s.server.memory.Release(1<<20 - 300_000)
	require.Eventually(t, func() bool { return s.server.memory.hasFree(1 << 20) }, testTimeout, time.Millisecond)
}

// BenchmarkReserve measures the cost of a reservation for a small request.
func BenchmarkReserve(b *testing.B) {
	x := &exchange{s: &Server{memory: newMemory(1 << 30)}}
	for b.Loop() {
		if x.reserve(256) != nil {
			b.Fatal("there is enough")
		}
		x.shrinkReservation(0)
	}
}
