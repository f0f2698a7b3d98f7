package remote

import (
	"slices"
	"sync"
	"time"

	"narad/env"
	"narad/internal/metastore"
)

// Connector reaches other clusters.
type Connector interface {
	// Connect checks the URL and the authorities of a remote. It does not use the network yet.
	Connect(r *metastore.Remote) (Conn, error)
	// Restricted reports whether the operator has listed the allowed hosts.
	Restricted() bool
}

// Conn sends requests to one remote, within its limits of time. Any task may call its methods.
type Conn interface {
	// Prepare returns a function that sends the request, and one that makes it return soon. An
	// error of do is a [*Failure]. cancel must not block.
	Prepare(Request) (do func() (Response, error), cancel func())
	// Close frees idle connections. Requests under way go on. It must not block.
	Close()
}

// Request is a request of the HTTP interface. It is a POST if it has a body.
type Request struct {
	Path               string
	Username, Password string // empty: no credentials
	Body               []byte
	Zstd               bool // Body is compressed
}

// Response is the answer to a request.
type Response struct {
	Status       int
	Body         []byte
	RetryAfter   time.Duration
	CertNotAfter int64 // of the server, in Unix seconds
}

// scope lets one task interrupt the requests and waits of others.
type scope struct {
	mu      sync.Mutex // guards the fields below
	closed  bool
	cancels []*func()
}

// run calls do, unless the scope is closed. It reports whether the scope is still open afterwards.
func (s *scope) run(do, cancel func()) (open bool) {
	s.mu.Lock()
	open, s.cancels = !s.closed, append(s.cancels, &cancel)
	s.mu.Unlock()
	if open {
		do()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cancels = slices.DeleteFunc(s.cancels, func(c *func()) bool { return c == &cancel })
	return !s.closed
}

// wait waits for an event that has no other waiter.
func (s *scope) wait(v *env.Event) (open bool) { return s.run(v.Wait, v.Set) }

// close returns false if the scope was closed before.
func (s *scope) close() (first bool) {
	s.mu.Lock()
	cancels := slices.Clone(s.cancels)
	first, s.closed = !s.closed, true
	s.mu.Unlock()
	for _, cancel := range cancels {
		(*cancel)()
	}
	return first
}
