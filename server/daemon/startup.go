package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"narad/internal/certs"
	"narad/server"
	"narad/server/internal/httpfront"
)

// maxStartupRequests is the maximum number of requests that may wait for startup. Further requests
// get 503.
const maxStartupRequests = 4096

// startupRecheck is how often a waiting request checks whether startup is blocked. It is longer
// than an election.
const startupRecheck = 3 * time.Second

// After a restart, all clients connect at once. Their TLS handshakes would take the CPU that
// recovery needs, for connections that carry only one request. So most are left in the kernel's
// backlog, for the node. Health checks wait there too, and the pacing therefore ends before a
// supervisor would give up.
const (
	startupAcceptInterval = 20 * time.Millisecond
	startupPacing         = 5 * time.Second
)

// startupServer serves a listener during recovery. It responds to /healthz, so that a supervisor
// does not kill the process, and holds other requests unless startup is blocked. Afterwards it
// hands the listener over to the node.
type startupServer struct {
	ln      net.Listener
	web     *http.Server
	closed  atomic.Bool   // web must stop accepting connections
	done    chan struct{} // closed after web has stopped accepting
	open    chan struct{} // closed after node is set
	node    http.Handler
	blocker func() error // see daemon.startBlocker
	waiting atomic.Int64 // requests waiting for the node
}

// newStartupServer starts to serve ln, with TLS unless secure is nil.
func newStartupServer(
	ln net.Listener, secure *certs.Reloader, headerBytes int, blocker func() error,
) *startupServer {
	s := &startupServer{
		ln: ln, blocker: blocker, done: make(chan struct{}), open: make(chan struct{}),
	}
	s.web = &http.Server{Handler: s, ReadHeaderTimeout: 5 * time.Second, MaxHeaderBytes: headerBytes}
	var from net.Listener = acceptor{s}
	if secure != nil {
		from = pacedListener{from, time.Now().Add(startupPacing)}
		from = httpfront.ListenTLS(from, secure, s.web.ReadHeaderTimeout, slog.New(slog.DiscardHandler))
	}
	go func() {
		defer close(s.done)
		s.web.Serve(from)
	}()
	return s
}

// acceptor wraps the listener so that closing the startup server leaves the listener open.
type acceptor struct{ s *startupServer }

func (a acceptor) Accept() (net.Conn, error) {
	c, err := a.s.ln.Accept()
	if err != nil && a.s.closed.Load() {
		return nil, net.ErrClosed
	}
	return c, err
}

func (acceptor) Close() error     { return nil }
func (a acceptor) Addr() net.Addr { return a.s.ln.Addr() }

// pacedListener accepts one connection per startupAcceptInterval, until the given time.
type pacedListener struct {
	net.Listener
	until time.Time
}

func (l pacedListener) Accept() (net.Conn, error) {
	time.Sleep(min(startupAcceptInterval, time.Until(l.until)))
	return l.Listener.Accept()
}

// ServeHTTP responds to health checks and holds all other requests until the node is open. It
// closes the connection after responding, so that the client's next request reaches the node
// directly.
func (s *startupServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Connection", "close")
	w.Header().Set("Cache-Control", "no-store")
	if r.URL.Path == "/healthz" && r.Method == http.MethodGet {
		w.Header().Set("Content-Type", "application/json")
		io.WriteString(w, "{\"status\":\"ok\"}\n")
		return
	}

	waiting := s.waiting.Add(1)
	defer s.waiting.Add(-1)
	isProbe := r.URL.Path == "/readyz" // a readiness probe wants a prompt "no"
	if waiting <= maxStartupRequests && !isProbe {
		s.wait(r.Context())
	}

	select {
	case <-s.open:
		s.node.ServeHTTP(w, r)
	default:
		s.refuse(w)
	}
}

// refuse responds with 503, and gives the reason if startup is blocked.
func (s *startupServer) refuse(w http.ResponseWriter) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Retry-After", "1")
	server.SetUnavailableHeaders(w.Header())
	w.WriteHeader(http.StatusServiceUnavailable)
	text := "the node is starting"
	if err := s.blocker(); err != nil {
		text += ": " + err.Error()
	}
	json.NewEncoder(w).Encode(map[string]string{"error": text})
}

// wait returns when the node is open, startup is blocked or has failed, or ctx is done.
func (s *startupServer) wait(ctx context.Context) {
	for {
		select {
		case <-time.After(startupRecheck):
			if s.blocker() != nil {
				return
			}
		case <-s.open:
			return
		case <-s.done: // ctx does not end with the connection while the body is unread
			return
		case <-ctx.Done():
			return
		}
	}
}

// handOver passes the waiting requests to node and stops accepting connections, leaving the
// listener to the caller.
func (s *startupServer) handOver(node http.Handler) error {
	s.node = node
	close(s.open)
	return s.stopAccepting()
}

// stopAccepting interrupts the pending Accept without closing the listener.
func (s *startupServer) stopAccepting() error {
	s.closed.Store(true)
	deadline, ok := s.ln.(interface{ SetDeadline(time.Time) error })
	if !ok {
		return errors.New("the listener does not support deadlines")
	}

	// A deadline in the past fails the Accept. It is cleared for the listener's next user.
	if err := deadline.SetDeadline(time.Unix(1, 0)); err != nil {
		return err
	}
	<-s.done
	return deadline.SetDeadline(time.Time{})
}

// close waits up to a second for requests that arrived during recovery, then closes their
// connections.
func (s *startupServer) close() {
	if !s.closed.Load() {
		s.stopAccepting()
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if err := s.web.Shutdown(ctx); err != nil {
		s.web.Close()
	}
}
