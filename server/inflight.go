package server

import (
	"net/http"
	"sync"
)

var (
	errTooManyConsumes = &Error{Status: http.StatusTooManyRequests, RetryAfter: 1, Text: "too many consumes in flight for this client"}
	errTooManyProduces = &Error{Status: http.StatusTooManyRequests, RetryAfter: 1, Text: "too many produces in flight for this client"}
)

// inFlightLimiter limits how many requests of one kind each identity may have in flight.
type inFlightLimiter struct {
	upTo int // per identity; unlimited if not positive

	mu   sync.Mutex
	used map[string]int
}

func newInFlightLimiter(limit int) *inFlightLimiter {
	return &inFlightLimiter{upTo: limit, used: map[string]int{}}
}

// permit is one request's share of a limit.
type permit struct {
	caps *inFlightLimiter
	id   string
	n    int
}

// noPermit is handed out when there is no limit.
var noPermit = &permit{}

// enter acquires min(n, limit) slots for the exchange's identity. It returns nil if not enough are
// free.
func (c *inFlightLimiter) enter(x *exchange, n int) *permit {
	if c.upTo <= 0 {
		return noPermit
	}
	p := &x.permit
	*p = permit{caps: c, id: x.identity()}
	if !p.grow(n) {
		return nil
	}
	return p
}

// grow raises the permit to min(n, limit) slots and reports whether it could.
func (p *permit) grow(n int) bool {
	c := p.caps
	if c == nil {
		return true
	}
	n = min(n, c.upTo)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.used[p.id]+n-p.n > c.upTo {
		return false
	}
	c.used[p.id] += n - p.n
	p.n = n
	return true
}

// leave releases the permit.
func (p *permit) leave() {
	c := p.caps
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.used[p.id] -= p.n; c.used[p.id] <= 0 {
		delete(c.used, p.id)
	}
	p.n = 0
}
