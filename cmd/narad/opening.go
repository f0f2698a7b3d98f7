package main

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

// openingRequests is the largest number of requests that wait for the node to open. Further ones
// get 503.
const openingRequests = 4096

// openingRecheck is how often a waiting request checks whether the start is blocked. It is longer
// than an election.
const openingRecheck = 3 * time.Second

// opening serves a listener while the node recovers its data. It answers /healthz, so that a
// supervisor does not kill the process, and lets other requests wait unless the start is blocked.
// Then it hands the listener over to the node.
type opening struct {
	ln      net.Listener
	web     *http.Server
	closed  atomic.Bool   // web must accept no more connections
	done    chan struct{} // closed after web has stopped accepting
	open    chan struct{} // closed after node is set
	node    http.Handler
	blocker func() error // see daemon.startBlocker
	waiting atomic.Int64 // number of requests that wait for the node
}

// newOpening starts to serve ln.
func newOpening(ln net.Listener, headerBytes int, blocker func() error) *opening {
	o := &opening{ln: ln, blocker: blocker, done: make(chan struct{}), open: make(chan struct{})}
	o.web = &http.Server{Handler: o, ReadHeaderTimeout: 5 * time.Second, MaxHeaderBytes: headerBytes}
	go func() {
		defer close(o.done)
		o.web.Serve(acceptor{o})
	}()
	return o
}

// acceptor is the listener for the opening's HTTP server. Closing it does not close the real
// listener.
type acceptor struct{ o *opening }

func (a acceptor) Accept() (net.Conn, error) {
	c, err := a.o.ln.Accept()
	if err != nil && a.o.closed.Load() {
		return nil, net.ErrClosed
	}
	return c, err
}

func (acceptor) Close() error     { return nil }
func (a acceptor) Addr() net.Addr { return a.o.ln.Addr() }

// ServeHTTP answers health checks and lets all other requests wait for the node. It closes the
// connection after the answer, so that the client's next connection goes to the node.
func (o *opening) ServeHTTP(w http.ResponseWriter, r *http.Request) {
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
	if waiting <= openingRequests && !isReady {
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

// wait returns when the node is open, its start is blocked, or ctx ends.
func (o *opening) wait(ctx context.Context) {
	for blocked := false; !blocked; blocked = o.blocker() != nil {
		select {
		case <-time.After(openingRecheck):
		case <-o.open:
			return
		case <-ctx.Done():
			return
		}
	}
}

// handOver passes the waiting requests to the node and stops accepting connections. Then the caller
// may use the listener.
func (o *opening) handOver(node http.Handler) error {
	o.node = node
	close(o.open)
	return o.stopAccepting()
}

// stopAccepting ends the pending Accept without closing the listener.
func (o *opening) stopAccepting() error {
	o.closed.Store(true)
	deadline, ok := o.ln.(interface{ SetDeadline(time.Time) error })
	if !ok {
		return errors.New("the listener has no deadline")
	}
	if err := deadline.SetDeadline(time.Unix(1, 0)); err != nil {
		return err
	}
	<-o.done
	return deadline.SetDeadline(time.Time{})
}

// close waits up to a second for the requests that arrived during the recovery. Then it closes
// their connections.
func (o *opening) close() error {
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
