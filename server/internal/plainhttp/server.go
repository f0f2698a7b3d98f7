package plainhttp

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// Options configures a [Server].
type Options struct {
	// Loops is the number of event loops. If it is 0, net/http serves everything.
	Loops int
	// IsPlain reports whether a loop may serve a method and path. It is called only for GET and
	// POST, and only for paths without escapes.
	IsPlain func(method, path string) bool
	// Commit does the work of the requests that were deferred in one round. It may block, and may
	// be called concurrently.
	Commit func([]Deferred)
	// Wrap, if set, returns the listener to accept from. If it wraps the connections too, they must
	// have a method NetConn that returns the original, like a tls.Conn. For TLS, see handshaker.
	Wrap   func(net.Listener) net.Listener
	Logger *slog.Logger
}

// Server handles plain requests itself and hands all others to net/http.
type Server struct {
	web      *http.Server
	isPlain  func(method, path string) bool
	logger   *slog.Logger
	listener net.Listener
	others   *handover // the listener that web serves
	stopping atomic.Bool

	mu    sync.Mutex         // guards conns
	conns map[*conn]struct{} // excludes those handed to net/http
	empty sync.Cond          // signals that conns is empty
}

// New returns a server for ln. It takes its handler, timeouts and limits from web, which also
// serves the requests that are not plain. All of web's timeouts and MaxHeaderBytes must be set.
// Except on Linux, net/http serves all TCP connections. The caller must call Shutdown or Close.
func New(web *http.Server, ln net.Listener, o Options) *Server {
	ln = newListener(ln, o)
	if o.Wrap != nil {
		ln = o.Wrap(ln)
	}
	s := &Server{
		web:      web,
		isPlain:  o.IsPlain,
		logger:   o.Logger,
		listener: ln,
		others:   newHandover(ln.Addr()),
		conns:    map[*conn]struct{}{},
	}
	s.empty.L = &s.mu

	// ConnContext must see the connections that ln returned, not the handover's wrappers.
	if given := web.ConnContext; given != nil {
		web.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
			switch r := c.(type) {
			case *replayed:
				c = r.Conn
			case replayedSecure:
				c = r.secure.Conn
			}
			return given(ctx, c)
		}
	}
	return s
}

// Serve serves connections until the listener fails, or until Shutdown or Close. It always returns
// an error.
func (s *Server) Serve() error {
	failed := make(chan error, 2)
	go func() { failed <- s.web.Serve(s.others) }()
	go func() { failed <- s.accept() }()
	return <-failed
}

// Shutdown closes the listener and idle connections, then waits until the remaining requests finish
// or ctx is cancelled.
func (s *Server) Shutdown(ctx context.Context) error {
	s.stop()
	return errors.Join(s.web.Shutdown(ctx), s.wait(ctx))
}

// Close closes the listener and all connections, including busy ones.
func (s *Server) Close() error {
	s.stop()
	s.each(func(c *conn) { c.Conn.Close() })
	return s.web.Close()
}

// Backoff after a temporary accept error, such as too many open files.
const (
	minAcceptBackoff = 5 * time.Millisecond
	maxAcceptBackoff = time.Second
)

// accept serves connections until the listener is closed or fails permanently.
func (s *Server) accept() error {
	backoff := time.Duration(0)
	for {
		c, err := s.listener.Accept()
		var ne net.Error
		switch {
		case err == nil:
			backoff = 0
			s.begin(c)
			//lint:ignore SA1019 net/http also relies on Temporary
		case errors.As(err, &ne) && ne.Temporary() && !s.stopping.Load():
			backoff = min(max(2*backoff, minAcceptBackoff), maxAcceptBackoff)
			s.logger.Warn("accept failed", "error", err, "retry_in", backoff.String())
			time.Sleep(backoff)
		default:
			return err
		}
	}
}

// begin takes charge of a new connection. If no loop polls it, net/http gets it at once.
func (s *Server) begin(from net.Conn) {
	under := socketOf(from)
	if under == nil {
		s.others.give(from)
		return
	}

	c := newConn(s, from, under)
	s.mu.Lock()
	s.conns[c] = struct{}{}
	s.mu.Unlock()
	if s.stopping.Load() { // stop may have missed this connection
		c.closeIdle()
	}
	if h, ok := from.(handshaker); ok {
		go c.handshakeAndServe(h)
		return
	}
	c.expectFirstRequest()
	if !c.park() {
		go c.serve(nil)
	}
}

func (s *Server) remove(c *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.conns, c)
	if len(s.conns) == 0 {
		s.empty.Broadcast()
	}
}

// stop closes the listener and all idle connections. Other connections close after their current
// request.
func (s *Server) stop() {
	s.stopping.Store(true)
	s.listener.Close()
	s.each((*conn).closeIdle)
}

// wait blocks until all connections are closed or ctx is cancelled.
func (s *Server) wait(ctx context.Context) error {
	// A sync.Cond cannot wait for a context, so a cancellation has to wake it.
	stop := context.AfterFunc(ctx, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.empty.Broadcast()
	})
	defer stop()

	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.conns) > 0 && ctx.Err() == nil {
		s.empty.Wait()
	}
	if len(s.conns) == 0 {
		return nil
	}
	return ctx.Err()
}

// each calls do for every connection, with s.mu held.
func (s *Server) each(do func(*conn)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		do(c)
	}
}
