package server

import (
	"bytes"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func (m *memory) left() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.free
}

func TestMemoryIsServedInOrder(t *testing.T) {
	m := newMemory(10)
	require.True(t, m.take(8, 0))
	require.False(t, m.take(3, time.Millisecond))
	var served atomic.Int32
	large, small := make(chan bool, 1), make(chan bool, 1)
	go func() { large <- m.take(9, time.Minute) && served.CompareAndSwap(0, 1) }()
	waiting := func(n int) func() bool {
		return func() bool { m.mu.Lock(); defer m.mu.Unlock(); return m.waiting.Len() == n }
	}
	require.Eventually(t, waiting(1), patience, time.Millisecond)
	go func() { small <- m.take(2, time.Minute) && served.CompareAndSwap(1, 2) }()
	require.Eventually(t, waiting(2), patience, time.Millisecond)
	require.False(t, m.try(1), "nobody overtakes those who wait")
	m.give(8)
	require.True(t, <-large)
	m.give(9)
	require.True(t, <-small)
	m.give(2)
	require.Equal(t, int64(10), m.left())
}

// Bodies beyond the memory that there is wait for those before them. Whoever comes to nothing gets
// a 503 when it has sent all, its connection goes on, and no message is lost.
func TestBodiesShareMemory(t *testing.T) {
	s := newServed(t, Options{MemoryBytes: 2 << 20, ReadTimeout: patience})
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
	require.Eventually(t, func() bool { return s.server.memory.left() == 2<<20 }, patience, time.Millisecond)

	require.True(t, s.server.memory.try(2<<20)) // others have it all
	for _, path := range []string{"/v1/topics/orders/produce", "/v1/topics/orders/produce/batch"} {
		c, from := s.dialDirect()
		resp, text := ask(t, c, from, post(path, half))
		require.Equal(t, 503, resp.StatusCode, text)
		require.Equal(t, "1", resp.Header.Get("Retry-After"))
		resp, _ = ask(t, c, from, get("/healthz"))
		require.Equal(t, 200, resp.StatusCode, "the connection goes on")
	}
	s.server.memory.give(2 << 20)
	require.Equal(t, 202, s.post("/v1/topics/orders/produce", half).status)
	// more than there is for all
	batch := `{"messages":[{"payload":1}]` + strings.Repeat(" ", 5<<20) + `}`
	require.Equal(t, 202, s.post("/v1/topics/orders/produce/batch", batch).status)
	// the client can have the answer before the exchange ends and frees its memory
	require.Eventually(t, func() bool { return s.server.memory.left() == 2<<20 }, patience, time.Millisecond)
}

// A message whose answer has no memory is free again for the next consumer.
func TestAnswersShareMemory(t *testing.T) {
	s := newServed(t, Options{MemoryBytes: 1 << 20})
	s.topic(`"name":"orders","visibility_timeout_ms":600000`)
	payload := bytes.Repeat([]byte("1"), 100_000)
	for range 3 {
		s.produceTo("orders", "?partition=0", string(payload))
	}
	require.Eventually(t, func() bool { return s.get("/v1/topics/orders/consume?partition=0&offset=2").status == 200 }, patience, time.Millisecond)
	// the client can have an answer before the exchange ends and frees its memory
	require.Eventually(t, func() bool { return s.server.memory.try(1 << 20) }, patience, time.Millisecond)
	for _, query := range []string{"", "?max=3", "?partition=0&offset=0"} {
		r := s.do("GET", "/v1/topics/orders/consume"+query, nil, asClient)
		require.Equal(t, 503, r.status, query)
		require.Equal(t, "1", r.header.Get("Retry-After"))
	}
	s.server.memory.give(300_000) // for two of them
	for _, count := range []int{2, 1} {
		require.Eventually(t, func() bool { return s.server.memory.left() == 300_000 }, patience, time.Millisecond)
		r := s.do("GET", "/v1/topics/orders/consume?max=3", nil, asClient)
		require.Equal(t, 200, r.status)
		require.Equal(t, count, strings.Count(r.body, `"receipt_handle"`))
	}
	s.server.memory.give(1<<20 - 300_000)
	require.Eventually(t, func() bool { return s.server.memory.left() == 1<<20 }, patience, time.Millisecond)
}

// The cost of a reservation for a small request.
func BenchmarkReserve(b *testing.B) {
	x := &exchange{s: &Server{memory: newMemory(1 << 30)}}
	for b.Loop() {
		if x.reserve(256) != nil {
			b.Fatal("there is enough")
		}
		x.needsOnly(0)
	}
}
