package daemon

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"net/netip"
	"syscall"
	"time"
)

// listen binds all of the node's listeners.
func (n *daemon) listen() (err error) {
	forPeers := n.config.Cluster.Addr
	if n.config.Cluster.SingleNode() {
		forPeers = ""
	}
	for _, l := range []struct {
		addr string
		into *net.Listener
	}{
		{n.config.HTTP.Addr, &n.listeners.main},
		{n.config.SQS.Addr, &n.listeners.sqs},
		{forPeers, &n.listeners.peers},
		{n.config.HTTP.MetricsAddr, &n.listeners.metrics},
		{n.config.HTTP.PprofAddr, &n.listeners.pprof},
	} {
		if l.addr == "" {
			continue
		}
		ln, err := n.host.Listen(l.addr)
		if errors.Is(err, syscall.EADDRINUSE) {
			return fmt.Errorf("the address %s is in use by another process", l.addr)
		}
		if err != nil {
			return fmt.Errorf("cannot listen: %w", err)
		}
		*l.into = ln
		// Usually the HTTP server has closed the listener already, so ignore the error.
		n.onStop(func() { ln.Close() })
	}
	return nil
}

// serveSide serves h on an auxiliary listener until the node stops. It does nothing if ln is nil.
func (n *daemon) serveSide(name string, ln net.Listener, h http.Handler) {
	if ln == nil {
		return
	}
	n.logger.Info("listening", "listener", name, "addr", ln.Addr().String())
	web := &http.Server{
		Handler: h, ReadHeaderTimeout: 5 * time.Second, IdleTimeout: time.Minute,
		ErrorLog: slog.NewLogLogger(n.logger.Handler(), slog.LevelDebug),
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := web.Serve(n.broker.LimitAuxiliary(ln)); !errors.Is(err, http.ErrServerClosed) {
			n.logger.Error("listener failed", "addr", ln.Addr().String(), "error", err)
		}
	}()
	n.onStop(func() {
		web.Close()
		<-done
	})
}

// profiler returns the pprof handler.
func profiler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("/debug/pprof/", pprof.Index)
	mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	return mux
}

// statusPage returns the console's URL for a local browser, substituting localhost for a
// wildcard address.
func statusPage(scheme, addr string) string {
	if ap, err := netip.ParseAddrPort(addr); err == nil && ap.Addr().IsUnspecified() {
		addr = fmt.Sprintf("localhost:%d", ap.Port())
	}
	return scheme + "://" + addr + "/status"
}
