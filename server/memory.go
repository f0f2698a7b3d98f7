package server

import (
	"container/list"
	"net/http"
	"sync"
	"time"

	"narad/server/internal/plainhttp"
)

// memory limits the memory of all request and answer bodies together, in bytes. So clients cannot
// make a node exceed the limit of its machine or container. A request that finds no room waits in
// line for up to memoryPatience. Its body waits in the buffers of the connection, so the client has
// to wait too.
type memory struct {
	mu      sync.Mutex // guards the fields below
	total   int64
	free    int64
	waiting list.List // of *claim, in order of arrival
}

// claim is memory for which a request waits.
type claim struct {
	bytes   int64
	granted chan struct{}
}

// memoryPatience is the longest wait for memory. It is shorter than the time that a body may take.
const memoryPatience = 3 * time.Second

var errNoMemory = &Error{
	Status: http.StatusServiceUnavailable, RetryAfter: 1,
	Text: "the server has no memory for this request now; retry",
}

func newMemory(bytes int64) *memory { return &memory{total: bytes, free: bytes} }

// try takes memory at once, or returns false. It never overtakes requests that wait.
func (m *memory) try(bytes int64) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.waiting.Len() == 0 && m.grant(bytes)
}

// grant takes memory if enough is free. The caller holds m.mu.
func (m *memory) grant(bytes int64) bool {
	if bytes > m.free {
		return false
	}
	m.free -= bytes
	return true
}

// take takes memory and waits for it if necessary. It returns false if the wait was too long.
func (m *memory) take(bytes int64, patience time.Duration) bool {
	m.mu.Lock()
	if m.waiting.Len() == 0 && m.grant(bytes) {
		m.mu.Unlock()
		return true
	}
	c := &claim{bytes, make(chan struct{})}
	place := m.waiting.PushBack(c)
	m.mu.Unlock()
	late := time.NewTimer(patience)
	defer late.Stop()
	select {
	case <-c.granted:
		return true
	case <-late.C:
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	select {
	case <-c.granted:
		return true
	default:
		m.waiting.Remove(place)
		m.serve() // the next request may need less
		return false
	}
}

func (m *memory) give(bytes int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.free += bytes
	m.serve()
}

// serve gives free memory to the waiting requests, in order. The caller holds m.mu.
func (m *memory) serve() {
	for e := m.waiting.Front(); e != nil; e = m.waiting.Front() {
		c := e.Value.(*claim)
		if !m.grant(c.bytes) {
			return
		}
		m.waiting.Remove(e)
		close(c.granted)
	}
}

// reserve raises the memory of the exchange to bytes, or to the limit of the node if that is lower.
// The exchange returns it at its end.
func (x *exchange) reserve(bytes int64) error {
	m := x.s.memory
	if m == nil {
		return nil
	}
	more := min(bytes, m.total) - x.reserved
	if more <= 0 {
		return nil
	}
	if !m.try(more) {
		began := time.Now()
		if !m.take(more, memoryPatience) {
			return errNoMemory
		}
		x.waited(time.Since(began))
	}
	x.reserved += more
	return nil
}

// waited extends the deadline of the body by the time that the server made the client wait.
func (x *exchange) waited(d time.Duration) {
	if a, ok := x.ResponseWriter.(*plainhttp.Answer); ok {
		a.ExtendRead(d)
		return
	}
	until := time.Now().Add(x.s.opts.ReadTimeout)
	// it fails if the writer has no deadlines
	_ = http.NewResponseController(x.ResponseWriter).SetReadDeadline(until)
}

// tryReserve is like reserve, but does not wait.
func (x *exchange) tryReserve(bytes int64) bool {
	m := x.s.memory
	if m == nil {
		return true
	}
	more := min(bytes, m.total) - x.reserved
	if more > 0 && !m.try(more) {
		return false
	}
	x.reserved += max(more, 0)
	return true
}

// needsOnly returns the memory beyond bytes.
func (x *exchange) needsOnly(bytes int64) {
	if x.reserved > bytes {
		x.s.memory.give(x.reserved - bytes)
		x.reserved = bytes
	}
}
