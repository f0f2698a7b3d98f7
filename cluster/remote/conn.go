package remote

import (
	"slices"
	"sync"
	"time"

	"narad/env"
	"narad/internal/metastore"
)

// Connector connects to other clusters.
type Connector interface {
	// Connect validates a remote's URL and CA certificates. It does not use the network.
	Connect(r *metastore.Remote) (Conn, error)
	// Restricted reports whether the operator has configured a host allowlist.
	Restricted() bool
}

// Conn sends requests to one remote, subject to its timeouts. It is safe for concurrent use.
type Conn interface {
	// Prepare returns a function that sends the request and one that cancels it. Errors from do are
	// of type [*Failure]. cancel must not block.
	Prepare(Request) (do func() (Response, error), cancel func())
	// Close closes idle connections. In-flight requests continue. It must not block.
	Close()
}

// Request is an HTTP API request. It is a POST if it has a body.
type Request struct {
	Path               string
	Username, Password string // empty: no credentials
	Body               []byte
	Zstd               bool // Body is compressed
}

// Response is the response to a [Request].
type Response struct {
	Status       int
	Body         []byte
	RetryAfter   time.Duration
	CertNotAfter int64 // expiry of the server's certificate, in Unix seconds
}

// scope lets one task cancel the requests and waits of others.
type scope struct {
	mu      sync.Mutex // guards the fields below
	closed  bool
	cancels []*func()
}

// run calls do, unless the scope is closed. It reports whether the scope is still open afterwards.
func (s *scope) run(do, cancel func()) (open bool) {
	s.mu.Lock()
	open = !s.closed
	s.cancels = append(s.cancels, &cancel) // a pointer, because functions cannot be compared
	s.mu.Unlock()
	if open {
		do()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cancels = slices.DeleteFunc(s.cancels, func(c *func()) bool { return c == &cancel })
	return !s.closed
}

// wait waits for an event. Cancelling sets the event, so it must have no other waiter.
func (s *scope) wait(v *env.Event) (open bool) { return s.run(v.Wait, v.Set) }

// close cancels everything in the scope. It returns false if the scope was already closed.
func (s *scope) close() (first bool) {
	s.mu.Lock()
	cancels := slices.Clone(s.cancels)
	first = !s.closed
	s.closed = true
	s.mu.Unlock()
	for _, cancel := range cancels {
		(*cancel)()
	}
	return first
}
