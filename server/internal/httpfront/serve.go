// Package httpfront is what the HTTP fronts of a node share. [Serve] runs a listener, with
// connection limits, timeouts, TLS and graceful shutdown. [Exchange] reads a request's body within
// the broker's limits on memory, and finds out whether a response reached its client.
package httpfront

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"runtime/debug"
	"time"

	"narad/internal/certs"
	"narad/server/broker"
	"narad/server/internal/plainhttp"
)

// Options configures a listener. Zero fields take their defaults.
type Options struct {
	// TLS, if set, makes the listener serve HTTPS only. A handshake may take HeaderTimeout.
	TLS *certs.Reloader
	// TrustedProxies are the peers whose X-Forwarded-For header gives the client's address.
	TrustedProxies []netip.Prefix
	// MaxHeaderBytes limits the request line and headers. Default 64 KiB.
	MaxHeaderBytes int
	// Timeouts for reading the headers, reading the whole request, writing the response, and idling
	// between requests. They default to 5 s, 10 s, 30 s and 60 s. WriteTimeout starts once the
	// headers are read and must exceed the longest poll.
	HeaderTimeout, ReadTimeout, WriteTimeout, IdleTimeout time.Duration
	// Grace is how long shutdown waits for in-flight requests. Default 10 s.
	Grace time.Duration

	// Loops is the number of event loops. If it is 0, net/http serves every request. Otherwise
	// IsPlain and Commit are required; see [plainhttp.Options].
	Loops   int
	IsPlain func(method, path string) bool
	Commit  func([]plainhttp.Deferred)
}

// WithDefaults returns o with its zero fields set to their defaults.
func (o Options) WithDefaults() Options {
	o.MaxHeaderBytes = cmp.Or(o.MaxHeaderBytes, 64<<10)
	o.HeaderTimeout = cmp.Or(o.HeaderTimeout, 5*time.Second)
	o.ReadTimeout = cmp.Or(o.ReadTimeout, 10*time.Second)
	o.WriteTimeout = cmp.Or(o.WriteTimeout, 30*time.Second)
	o.IdleTimeout = cmp.Or(o.IdleTimeout, 60*time.Second)
	o.Grace = cmp.Or(o.Grace, 10*time.Second)
	return o
}

// Serve serves h on ln until ctx is cancelled or b stops. It then stops b, shuts down gracefully
// within Options.Grace and closes ln. It returns nil after a shutdown, even one that had to close
// busy connections, and otherwise the error that stopped it. All of a broker's listeners share its
// limit on connections.
func Serve(ctx context.Context, b *broker.Broker, ln net.Listener, h http.Handler, o Options) error {
	o = o.WithDefaults()
	front := newFront(b, ln, h, o)
	failed := make(chan error, 1)
	go func() { failed <- front.Serve() }()
	select {
	case err := <-failed:
		b.Stop()
		front.Close()
		return err
	case <-ctx.Done():
		b.Stop()
	case <-b.Done():
	}
	return shutDown(front, o.Grace, b.Logger())
}

// newFront returns the transport for ln: event loops for plain requests, and net/http for the rest.
func newFront(b *broker.Broker, ln net.Listener, h http.Handler, o Options) *plainhttp.Server {
	fallback := &http.Server{
		Handler:           h,
		ConnContext:       withConn,
		MaxHeaderBytes:    o.MaxHeaderBytes,
		ReadHeaderTimeout: o.HeaderTimeout,
		ReadTimeout:       o.ReadTimeout,
		WriteTimeout:      o.WriteTimeout,
		IdleTimeout:       o.IdleTimeout,
		ErrorLog:          slog.NewLogLogger(b.Logger().Handler(), slog.LevelDebug),
	}
	wrap := b.Limit
	if o.TLS != nil {
		wrap = func(ln net.Listener) net.Listener {
			return ListenTLS(b.Limit(ln), o.TLS, o.HeaderTimeout, b.Logger())
		}
	}
	return plainhttp.New(fallback, ln, plainhttp.Options{
		Loops:   o.Loops,
		IsPlain: o.IsPlain,
		Commit:  o.Commit,
		Logger:  b.Logger(),
		Wrap:    wrap,
	})
}

// shutDown waits up to grace for the requests in flight, then closes their connections.
func shutDown(front *plainhttp.Server, grace time.Duration, logger *slog.Logger) error {
	ctx, cancel := context.WithTimeout(context.Background(), grace)
	defer cancel()
	err := front.Shutdown(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		logger.Warn("shutdown grace period expired; closing connections with requests in flight",
			"grace", grace.String())
		return front.Close()
	}
	return err
}

// CrashOnPanic exits the process if the handler panics, by re-panicking on a new goroutine.
// Otherwise net/http would recover and keep serving with locks held forever.
func CrashOnPanic() {
	v := recover()
	if v == nil {
		return
	}
	if v == http.ErrAbortHandler { // net/http's way to drop one connection, not a bug
		panic(v)
	}
	stack := debug.Stack()
	go func() { panic(fmt.Sprintf("%v\n\n%s", v, stack)) }()
	select {} // until the process exits
}
