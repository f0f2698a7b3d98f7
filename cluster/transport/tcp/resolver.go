package tcp

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"sync"
	"time"
)

const (
	// lookupTimeout covers a resolver that times out on several name servers before one responds.
	lookupTimeout = time.Minute
	// refreshWait is how long dials wait for a lookup before they use the previous result.
	refreshWait = 250 * time.Millisecond
)

// resolver looks up peer names in the background, so that a lookup slower than the dial timeout
// still serves the next dial. Falling back on stale addresses is safe, because the handshake
// verifies the peer.
type resolver struct {
	lookup  func(ctx context.Context, host string) ([]string, error)
	connect func(ctx context.Context, addr string) (net.Conn, error)
	logger  *slog.Logger

	mu    sync.Mutex // guards hosts and its values
	hosts map[string]*hostEntry
}

// hostEntry is what the resolver knows about one name.
type hostEntry struct {
	ips     []string      // from the last successful lookup
	err     error         // of the last lookup
	pending chan struct{} // closed when the running lookup ends; nil if there is none
	began   time.Time     // of that lookup
}

func newResolver(c Config) *resolver {
	r := &resolver{
		lookup: c.Lookup, connect: c.Dial, hosts: map[string]*hostEntry{},
		logger: cmp.Or(c.Logger, slog.New(slog.DiscardHandler)),
	}
	if r.lookup == nil {
		r.lookup = net.DefaultResolver.LookupHost
	}
	if r.connect == nil {
		r.connect = func(ctx context.Context, addr string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		}
	}
	return r
}

// dial connects to addr, trying each of its IP addresses. ctx must have a deadline.
func (r *resolver) dial(ctx context.Context, addr string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil || net.ParseIP(host) != nil {
		return r.connect(ctx, addr)
	}
	ips, err := r.resolve(ctx, host)
	deadline, _ := ctx.Deadline()
	for i, ip := range ips {
		// Divide the remaining time, so that an address that hangs leaves some for the others.
		share, cancel := context.WithTimeout(ctx, time.Until(deadline)/time.Duration(len(ips)-i))
		c, failed := r.connect(share, net.JoinHostPort(ip, port))
		cancel()
		if failed == nil {
			return c, nil
		}
		err = cmp.Or(err, failed)
	}
	if err == nil { // the first lookup is still running
		err = &net.DNSError{Name: host, Err: "no response yet", IsTimeout: true}
	}
	return nil, err
}

// resolve returns the newest known addresses of host, and the error of the last finished lookup.
func (r *resolver) resolve(ctx context.Context, host string) ([]string, error) {
	r.mu.Lock()
	e := cmp.Or(r.hosts[host], &hostEntry{})
	r.hosts[host] = e
	if e.pending == nil {
		e.pending, e.began = make(chan struct{}), time.Now()
		go r.refresh(host, e)
	}
	var fallBack <-chan time.Time // nil, and so never ready, if there is no previous result
	if e.ips != nil || e.err != nil {
		fallBack = time.After(refreshWait - time.Since(e.began))
	}
	done := e.pending
	r.mu.Unlock()

	select {
	case <-done:
	case <-fallBack:
	case <-ctx.Done():
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return e.ips, e.err
}

// refresh runs one lookup. A failure keeps the previous addresses, and is logged only if the
// previous lookup did not fail too.
func (r *resolver) refresh(host string, e *hostEntry) {
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	ips, err := r.lookup(ctx, host)
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		e.ips = ips
	} else if e.err == nil {
		r.logger.Warn("peer lookup failed", "host", host, "error", err)
	}
	close(e.pending)
	e.err, e.pending = err, nil
}
