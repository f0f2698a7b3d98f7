package server

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"narad/internal/admit"
)

const (
	// connGrace is how long a new connection is safe from eviction, and loginGrace how long if its
	// password is being verified. A flood can make the backlog wait for either, so they are short.
	connGrace  = 25 * time.Millisecond
	loginGrace = 2 * time.Second
	// lastResponse is how long the client of an evicted connection may take to read a response.
	lastResponse = time.Second
	// backlogTimeout is how long an address waits for its own connections to close when security is
	// off. It cannot wait forever, because others may be queued behind it.
	backlogTimeout = 3 * time.Second
)

// listener limits open connections. At the limit, new ones wait in the kernel's accept backlog
// while it evicts those of the tenant that holds the most.
type listener struct {
	net.Listener
	s    *Server
	pool *admit.Pool
	// sockets also counts evicted connections, which stay open until their request has ended.
	sockets chan struct{}
	closed  context.Context
	close   context.CancelFunc
	// The backlog has not been empty since queued. served is when a connection last left it.
	queued, served time.Time
}

func (s *Server) limit(ln net.Listener, pool *admit.Pool) net.Listener {
	n := min(pool.Capacity, 1<<30)
	l := &listener{Listener: ln, s: s, pool: pool, sockets: make(chan struct{}, n+n/4+2)}
	l.closed, l.close = context.WithCancel(context.Background())
	return l
}

// LimitOps limits the connections of an auxiliary listener, so that they cannot take the node's
// file descriptors.
func (s *Server) LimitOps(ln net.Listener) net.Listener {
	return s.limit(ln, admit.NewPool(admit.Limit{Name: limitConnections, Capacity: 64, Refused: s.limits.refused}))
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case l.sockets <- struct{}{}:
	case <-l.closed.Done():
		return nil, net.ErrClosed
	}
	raw, err := l.Listener.Accept()
	if err != nil {
		<-l.sockets
		return nil, err
	}
	c := &conn{Conn: raw, listener: l, address: addressOf(raw.RemoteAddr().String())}
	c.open, c.end = context.WithCancel(context.Background())
	tenant := admit.Tenant{Name: c.address, Anonymous: l.s.opts.Auth != nil}
	c.claim = admit.Claim{Pool: l.pool, Tenant: tenant, Holder: c, Replace: tenant.Anonymous}
	if err := l.admit(&c.claim); err != nil {
		c.Close()
		return nil, net.ErrClosed
	}
	c.admitted.Store(int64(max(l.s.uptime(), 1)))
	return c, nil
}

// admit waits until there is room for a connection or the listener is closed.
func (l *listener) admit(c *admit.Claim) error {
	if c.Try(1) {
		return nil
	}
	if time.Since(l.served) > backlogTimeout/10 {
		l.queued = time.Now()
	}
	defer func() { l.served = time.Now() }()
	ctx, cancel := context.WithDeadline(l.closed, l.queued.Add(backlogTimeout))
	defer cancel()
	if c.Wait(ctx, 1, 0) == nil {
		return nil
	}
	c.Replace = true
	return c.Wait(l.closed, 1, 0)
}

func (l *listener) Close() error {
	l.close()
	return l.Listener.Close()
}

// conn is a client connection. It is charged to its address until a request logs in, and then to
// the user of its latest request.
type conn struct {
	net.Conn
	listener            *listener
	address             string
	user                string                 // only the connection's current request touches it
	admitted            atomic.Int64           // the server's uptime when it was accepted
	verifying           atomic.Bool            // a request is waiting for its password to be checked
	displaced, answered atomic.Bool            // it has lost its place to another; its last response is sent
	evicted             atomic.Pointer[string] // the limit that it was evicted for

	open context.Context // cancelled on eviction, which ends whatever a request waits for
	end  context.CancelFunc

	mu     sync.Mutex // guards the fields below
	claim  admit.Claim
	closed bool
}

type connKey struct{}

// withConn returns the context for a connection's requests. It ends on eviction, because neither
// transport watches for a disconnect while a body is unread.
func withConn(ctx context.Context, c net.Conn) context.Context {
	if c, ok := c.(*conn); ok {
		ctx = c.open
	}
	return context.WithValue(ctx, connKey{}, c)
}

// connOf returns a request's connection, or nil if it did not come through Serve.
func connOf(r *http.Request) *conn {
	c, _ := r.Context().Value(connKey{}).(*conn)
	return c
}

func (c *conn) chargeTo(t admit.Tenant) {
	if c.user == t.Name {
		return
	}
	c.user = t.Name
	c.mu.Lock()
	defer c.mu.Unlock()
	c.claim.Transfer(t)
}

// Evict implements [admit.Holder].
func (c *conn) Evict(limit string) bool {
	since := time.Duration(c.admitted.Load())
	if age := c.listener.s.uptime() - since; since == 0 || age < connGrace || age < loginGrace && c.verifying.Load() {
		return false
	}
	c.cutOff(limit, lastResponse)
	c.displaced.Store(true)
	c.limitLinger()
	return true
}

// limitLinger closes an evicted connection soon after its last response. Both transports would keep
// it for 500 ms if a body is unread, and a flood of those would hold up the backlog.
func (c *conn) limitLinger() {
	if c.displaced.Load() && c.answered.Load() {
		time.AfterFunc(connGrace, func() { c.Close() })
	}
}

// cutOff makes the connection behave as if the client had half-closed it. A request that has fully
// arrived is still answered, and a long poll ends. A write in progress fails after grace.
func (c *conn) cutOff(limit string, grace time.Duration) {
	c.evicted.Store(&limit)
	c.end()
	// These fail only on a closed connection.
	_ = c.SetReadDeadline(time.Unix(1, 0))
	_ = c.SetWriteDeadline(time.Now().Add(grace))
}

func (c *conn) Read(p []byte) (n int, err error) {
	if c.evicted.Load() == nil {
		if n, err = c.Conn.Read(p); err == nil || c.evicted.Load() == nil {
			return n, err
		}
	}
	return n, io.EOF
}

// SetReadDeadline leaves the deadline of an evicted connection in the past. An idle connection
// waits for its deadline without calling Read.
func (c *conn) SetReadDeadline(at time.Time) error {
	err := c.Conn.SetReadDeadline(at)
	if c.evicted.Load() != nil {
		err = c.Conn.SetReadDeadline(time.Unix(1, 0))
	}
	return err
}

func (c *conn) Write(p []byte) (int, error) {
	if c.evicted.Load() != nil {
		_ = c.SetWriteDeadline(time.Now().Add(lastResponse))
	}
	return c.Conn.Write(p)
}

// NetConn returns the underlying connection; see [plainhttp.Options].
func (c *conn) NetConn() net.Conn { return c.Conn }

func (c *conn) Close() error {
	err := c.Conn.Close()
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.closed {
		c.closed = true
		c.claim.Release()
		<-c.listener.sockets
	}
	return err
}

// CloseWrite half-closes the connection. Without it, a client rejected mid-upload would see a reset
// instead of the response.
func (c *conn) CloseWrite() error {
	c.answered.Store(true)
	c.limitLinger()
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// eviction returns the refusal that cut the exchange's connection off, or nil.
func (x *exchange) eviction() error {
	if x.conn != nil {
		if limit := x.conn.evicted.Load(); limit != nil {
			return &admit.Refusal{Limit: *limit}
		}
	}
	return nil
}

// address returns the address of a request's client as a key for limits. c may be nil.
func (s *Server) address(c *conn, r *http.Request) string {
	if c != nil && len(s.opts.TrustedProxies) == 0 {
		return c.address
	}
	return clientAddress(r, s.opts.TrustedProxies)
}

// clientAddress returns the last address on a request's path that is not a trusted proxy. Entries
// of X-Forwarded-For before that one were written by the client.
func clientAddress(r *http.Request, proxies []netip.Prefix) string {
	trusted := func(text string) bool {
		ip := parseIP(text)
		return slices.ContainsFunc(proxies, func(p netip.Prefix) bool { return p.Contains(ip) })
	}
	from := r.RemoteAddr
	for hops := strings.Join(r.Header["X-Forwarded-For"], ","); hops != "" && trusted(from); {
		i := strings.LastIndexByte(hops, ',')
		hop := strings.TrimSpace(hops[i+1:])
		if !parseIP(hop).IsValid() {
			break
		}
		from, hops = hop, hops[:max(i, 0)]
	}
	return addressOf(from)
}

// parseIP parses an address with or without a port. The result is invalid on failure.
func parseIP(text string) netip.Addr {
	ap, err := netip.ParseAddrPort(text)
	ip := ap.Addr()
	if err != nil {
		ip, _ = netip.ParseAddr(text)
	}
	return ip.Unmap().WithZone("")
}

// addressOf strips the port from an address. It reduces IPv6 to a /64, which one host can own.
func addressOf(remote string) string {
	switch ip := parseIP(remote); {
	case ip.Is4():
		return ip.String()
	case ip.Is6():
		return netip.PrefixFrom(ip, 64).Masked().String()
	}
	return remote
}
