package tcp

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"
)

const (
	// lookupTimeout covers a resolver that times out on several name servers before one responds.
	lookupTimeout = time.Minute
	// refreshWait is how long dials wait for a lookup before they use the previous result.
	refreshWait = 250 * time.Millisecond
	// lookupRetry is when a dial starts another lookup beside a slow one, whose query may have been
	// lost. The slow one goes on, because all lookups may take as long.
	lookupRetry = time.Second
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
	ips []string // from the newest successful lookup
	err error    // of the newest finished lookup
	// Lookups are numbered from 1, because they may end in any order.
	started, ipsFrom, errFrom int

	pending chan struct{} // closed when a lookup brings a result; nil if none has begun since
	began   time.Time     // when pending was made
	retryAt time.Time     // when another lookup may begin, unless pending is nil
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

// lastFound reports whether ip is in the newest result for the host of addr.
func (r *resolver) lastFound(addr, ip string) bool {
	host, _, _ := net.SplitHostPort(addr)
	r.mu.Lock()
	defer r.mu.Unlock()
	e := r.hosts[host]
	return e != nil && slices.Contains(e.ips, ip)
}

// resolve returns the newest known addresses of host, and the error of the last finished lookup.
func (r *resolver) resolve(ctx context.Context, host string) ([]string, error) {
	r.mu.Lock()
	e := cmp.Or(r.hosts[host], &hostEntry{})
	r.hosts[host] = e
	if e.pending == nil {
		e.pending, e.began = make(chan struct{}), time.Now()
		e.retryAt = e.began
	}
	if !time.Now().Before(e.retryAt) {
		e.started++
		e.retryAt = time.Now().Add(lookupRetry)
		go r.refresh(host, e, e.started)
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
func (r *resolver) refresh(host string, e *hostEntry, number int) {
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	ips, err := r.lookup(ctx, host)
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil && number > e.ipsFrom {
		e.ips, e.ipsFrom = ips, number
	}
	if number < e.errFrom {
		return // a newer lookup has overtaken it
	}
	if err != nil && e.err == nil {
		r.logger.Warn("peer lookup failed", "host", host, "error", err)
	}
	if e.pending != nil {
		close(e.pending)
	}
	e.err, e.errFrom, e.pending = err, number, nil
}
