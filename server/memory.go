package server

import (
	"context"
	"net/http"
	"time"

	"golang.org/x/sync/semaphore"

	"narad/server/internal/plainhttp"
)

// memory limits the total size of all request and response bodies, so that clients cannot push a
// node past its machine or container limit. Requests that do not fit queue in FIFO order for up to
// memoryTimeout. Meanwhile their bodies stay in the socket buffers, which throttles the clients.
type memory struct {
	*semaphore.Weighted
	total   int64         // bytes
	timeout time.Duration // memoryTimeout, except in tests
}

// memoryTimeout is the longest wait for memory. It is shorter than the default read timeout.
const memoryTimeout = 3 * time.Second

var errNoMemory = &Error{
	Status: http.StatusServiceUnavailable, RetryAfter: 1,
	Text: "the server is out of memory for request and response bodies; retry",
}

func newMemory(bytes int64) *memory {
	return &memory{semaphore.NewWeighted(bytes), bytes, memoryTimeout}
}

// reserve grows the exchange's reservation to bytes, capped at the node's limit. The reservation is
// released when the exchange ends.
func (x *exchange) reserve(bytes int64) error {
	if x.tryReserve(bytes) {
		return nil
	}
	m, began := x.s.memory, time.Now()
	// The request's own context would make plainhttp start watching the connection.
	ctx, cancel := context.WithTimeout(context.Background(), m.timeout)
	defer cancel()
	more := min(bytes, m.total) - x.reserved
	if m.Acquire(ctx, more) != nil {
		return errNoMemory
	}
	x.reserved += more
	x.waited(time.Since(began))
	return nil
}

// waited extends the body's read deadline by the time the server kept the client waiting.
func (x *exchange) waited(d time.Duration) {
	if a, ok := x.ResponseWriter.(*plainhttp.Response); ok {
		a.ExtendRead(d)
		return
	}
	until := time.Now().Add(x.s.opts.ReadTimeout)
	// Not all writers support deadlines.
	_ = http.NewResponseController(x.ResponseWriter).SetReadDeadline(until)
}

// tryReserve is like reserve, but does not wait. It never overtakes a waiting request.
func (x *exchange) tryReserve(bytes int64) bool {
	m := x.s.memory
	if m == nil {
		return true
	}
	more := min(bytes, m.total) - x.reserved
	if more > 0 && !m.TryAcquire(more) {
		return false
	}
	x.reserved += max(more, 0)
	return true
}

// shrinkReservation shrinks the exchange's reservation to at most bytes.
func (x *exchange) shrinkReservation(bytes int64) {
	if x.reserved > bytes {
		x.s.memory.Release(x.reserved - bytes)
		x.reserved = bytes
	}
}
