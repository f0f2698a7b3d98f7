package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"time"
)

// maxStartupRequests is the maximum number of requests that may wait for startup. Further requests
// get 503.
const maxStartupRequests = 4096

// startupRecheck is how often a waiting request checks whether startup is blocked. It is longer
// than an election.
const startupRecheck = 3 * time.Second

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

// newStartupServer starts to serve ln.
func newStartupServer(ln net.Listener, headerBytes int, blocker func() error) *startupServer {
	o := &startupServer{ln: ln, blocker: blocker, done: make(chan struct{}), open: make(chan struct{})}
	o.web = &http.Server{Handler: o, ReadHeaderTimeout: 5 * time.Second, MaxHeaderBytes: headerBytes}
	go func() {
		defer close(o.done)
		o.web.Serve(acceptor{o})
	}()
	return o
}

// acceptor wraps the listener so that closing the startup server leaves the listener open.
type acceptor struct{ o *startupServer }

func (a acceptor) Accept() (net.Conn, error) {
	c, err := a.o.ln.Accept()
	if err != nil && a.o.closed.Load() {
		return nil, net.ErrClosed
	}
	return c, err
}

func (acceptor) Close() error     { return nil }
func (a acceptor) Addr() net.Addr { return a.o.ln.Addr() }

// ServeHTTP responds to health checks and holds all other requests until the node is open. It
// closes the connection after responding, so that the client's next request reaches the node
// directly.
func (o *startupServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Connection", "close")
	w.Header().Set("Cache-Control", "no-store")
	if r.URL.Path == "/healthz" && r.Method == http.MethodGet {
		w.Header().Set("Content-Type", "application/json")
		io.WriteString(w, "{\"status\":\"ok\"}\n")
		return
	}
	waiting := o.waiting.Add(1)
	defer o.waiting.Add(-1)
	isReady := r.URL.Path == "/readyz"
	if waiting <= maxStartupRequests && !isReady {
		o.wait(r.Context())
	}
	select {
	case <-o.open:
		o.node.ServeHTTP(w, r)
	default:
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Retry-After", "1")
		w.WriteHeader(http.StatusServiceUnavailable)
		text := "the node is starting"
		if err := o.blocker(); err != nil {
			text += ": " + err.Error()
		}
		json.NewEncoder(w).Encode(map[string]string{"error": text})
	}
}

// wait returns when the node is open, startup is blocked or has failed, or ctx is done.
func (o *startupServer) wait(ctx context.Context) {
	for blocked := false; !blocked; blocked = o.blocker() != nil {
		select {
		case <-time.After(startupRecheck):
		case <-o.open:
			return
		case <-o.done: // ctx does not end with the connection while the body is unread
			return
		case <-ctx.Done():
			return
		}
	}
}

// handOver passes the waiting requests to node and stops accepting connections, leaving the
// listener to the caller.
func (o *startupServer) handOver(node http.Handler) error {
	o.node = node
	close(o.open)
	return o.stopAccepting()
}

// stopAccepting interrupts the pending Accept without closing the listener.
func (o *startupServer) stopAccepting() error {
	o.closed.Store(true)
	deadline, ok := o.ln.(interface{ SetDeadline(time.Time) error })
	if !ok {
		return errors.New("the listener does not support deadlines")
	}
	if err := deadline.SetDeadline(time.Unix(1, 0)); err != nil {
		return err
	}
	<-o.done
	return deadline.SetDeadline(time.Time{})
}

// close waits up to a second for requests that arrived during recovery, then closes their
// connections.
func (o *startupServer) close() error {
	if !o.closed.Load() {
		o.stopAccepting()
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if o.web.Shutdown(ctx) != nil {
		o.web.Close()
	}
	return nil
}
