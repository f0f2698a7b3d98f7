package broker

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"narad/server/internal/admit"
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
	// maxAuxiliaryConnections is the limit of each auxiliary listener.
	maxAuxiliaryConnections = 64
)

// Limit returns a listener whose connections are of type [*Conn]. All listeners that it returns
// share [Options.MaxConnections]. At that limit, new connections wait in the kernel's accept
// backlog while those of the tenant that holds the most are evicted.
func (b *Broker) Limit(ln net.Listener) net.Listener {
	return b.newListener(ln, b.limits.Connections, b.sockets)
}

// LimitAuxiliary is like Limit, but gives the listener a small limit of its own. Monitoring then
// works during a flood of clients, and cannot take the node's file descriptors.
func (b *Broker) LimitAuxiliary(ln net.Listener) net.Listener {
	pool := admit.NewPool(admit.Limit{
		Name: limitAuxiliary, Capacity: maxAuxiliaryConnections, Refused: b.limits.refused,
	})
	return b.newListener(ln, pool, newSockets(pool))
}

// listener limits open connections. Accept must not be called concurrently.
type listener struct {
	net.Listener
	b    *Broker
	pool *admit.Pool
	// sockets has an element for each open socket. Unlike pool it also counts evicted connections,
	// which stay open until their request has ended.
	sockets chan struct{}

	closed context.Context
	close  context.CancelFunc

	// The backlog has not been empty since queued. served is when a connection last left it.
	queued, served time.Time
}

// newSockets returns the listener.sockets for a pool, with a quarter more room for evictions.
func newSockets(pool *admit.Pool) chan struct{} {
	n := int64(1 << 30)
	if pool != nil {
		n = min(pool.Capacity, n)
	}
	return make(chan struct{}, n+n/4+2)
}

func (b *Broker) newListener(ln net.Listener, pool *admit.Pool, sockets chan struct{}) *listener {
	l := &listener{Listener: ln, b: b, pool: pool, sockets: sockets}
	l.closed, l.close = context.WithCancel(context.Background())
	return l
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

	c := &Conn{Conn: raw, listener: l, address: AddressOf(raw.RemoteAddr().String())}
	c.open, c.end = context.WithCancel(context.Background())
	tenant := admit.Tenant{Name: c.address, Anonymous: l.b.Secured()}
	c.claim = admit.Claim{Pool: l.pool, Tenant: tenant, Holder: (*connHolder)(c), Replace: tenant.Anonymous}
	if err := l.admit(&c.claim); err != nil {
		c.Close()
		return nil, net.ErrClosed
	}
	l.b.mark(&c.admitted)
	return c, nil
}

// admit waits until there is room for a connection or the listener is closed.
func (l *listener) admit(claim *admit.Claim) error {
	if claim.Try(1) {
		return nil
	}
	// Accept does not tell how long a connection has been in the backlog. A gap since the last
	// connection that had to wait means that the backlog was empty.
	if time.Since(l.served) > backlogTimeout/10 {
		l.queued = time.Now()
	}
	defer func() { l.served = time.Now() }()

	ctx, cancel := context.WithDeadline(l.closed, l.queued.Add(backlogTimeout))
	defer cancel()
	if claim.Wait(ctx, 1, 0) == nil {
		return nil
	}
	claim.Replace = true
	return claim.Wait(l.closed, 1, 0)
}

func (l *listener) Close() error {
	l.close()
	return l.Listener.Close()
}

// Conn is a client connection. It is charged to its address until a call logs in, and then to the
// user of its latest call.
type Conn struct {
	net.Conn
	listener *listener
	address  string
	user     string // only the connection's current call touches it

	admitted  stamp                  // when it got its place in the pool
	verifying atomic.Bool            // a call is waiting for its password to be checked
	displaced atomic.Bool            // it has lost its place to another connection
	answered  atomic.Bool            // its last response has been sent
	evicted   atomic.Pointer[string] // the limit that it was evicted for

	open context.Context // cancelled on eviction
	end  context.CancelFunc

	mu     sync.Mutex // guards the fields below
	claim  admit.Claim
	closed bool
}

// Context returns a context that is cancelled when the connection is evicted. A front derives its
// requests' contexts from it, so that an eviction ends whatever they wait for.
func (c *Conn) Context() context.Context { return c.open }

// Address returns the peer's address in the form of [AddressOf].
func (c *Conn) Address() string { return c.address }

// NetConn returns the underlying connection.
func (c *Conn) NetConn() net.Conn { return c.Conn }

// TakeHandshake waits for a slot in which to compute a TLS handshake. Addresses take turns. It
// fails after Limits.Timeout, or if the connection is evicted. The caller releases the slot, and
// must not wait for the client while it holds it.
func (c *Conn) TakeHandshake() (*admit.Claim, error) {
	limits := &c.listener.b.limits
	slot := &admit.Claim{Pool: limits.Handshakes, Tenant: admit.Tenant{Name: c.address}}
	if err := slot.Wait(c.open, 1, limits.Timeout); err != nil {
		return nil, err
	}
	return slot, nil
}

// setVerifying does nothing if c is nil.
func (c *Conn) setVerifying(verifying bool) {
	if c != nil {
		c.verifying.Store(verifying)
	}
}

func (c *Conn) chargeTo(t admit.Tenant) {
	if c.user == t.Name {
		return
	}
	c.user = t.Name
	c.mu.Lock()
	defer c.mu.Unlock()
	c.claim.Transfer(t)
}

// connHolder is a connection as the holder of a place in the pool.
type connHolder Conn

// Evict implements [admit.Holder].
func (h *connHolder) Evict(limit string) bool {
	c := (*Conn)(h)
	grace := connGrace
	if c.verifying.Load() {
		grace = loginGrace
	}
	if age, admitted := c.listener.b.since(&c.admitted); !admitted || age < grace {
		return false
	}
	c.cutOff(limit, lastResponse)
	c.displaced.Store(true)
	c.limitLinger()
	return true
}

// limitLinger closes an evicted connection soon after its last response. An HTTP server keeps it
// for 500 ms if a body is unread, and a flood of those would hold up the backlog.
func (c *Conn) limitLinger() {
	if c.displaced.Load() && c.answered.Load() {
		time.AfterFunc(connGrace, func() { c.Close() })
	}
}

// longAgo is a deadline that has passed. The zero time would mean none.
var longAgo = time.Unix(1, 0)

// cutOff makes the connection behave as if the client had half-closed it. A request that has fully
// arrived is still answered, and a long poll ends. A write in progress fails after grace.
func (c *Conn) cutOff(limit string, grace time.Duration) {
	c.evicted.Store(&limit)
	c.end()
	// These fail only on a closed connection.
	_ = c.SetReadDeadline(longAgo)
	_ = c.SetWriteDeadline(time.Now().Add(grace))
}

func (c *Conn) isEvicted() bool { return c.evicted.Load() != nil }

// Read reports an eviction as the end of the stream.
func (c *Conn) Read(p []byte) (int, error) {
	if c.isEvicted() {
		return 0, io.EOF
	}
	n, err := c.Conn.Read(p)
	if err != nil && c.isEvicted() {
		return n, io.EOF
	}
	return n, err
}

// SetReadDeadline leaves the deadline of an evicted connection in the past. An idle connection
// waits for its deadline without calling Read.
func (c *Conn) SetReadDeadline(at time.Time) error {
	err := c.Conn.SetReadDeadline(at)
	if c.isEvicted() {
		err = c.Conn.SetReadDeadline(longAgo)
	}
	return err
}

// SetDeadline goes through SetReadDeadline, for the same reason.
func (c *Conn) SetDeadline(at time.Time) error {
	return errors.Join(c.SetReadDeadline(at), c.SetWriteDeadline(at))
}

// Write gives the client of an evicted connection only a short time to read.
func (c *Conn) Write(p []byte) (int, error) {
	if c.isEvicted() {
		_ = c.SetWriteDeadline(time.Now().Add(lastResponse))
	}
	return c.Conn.Write(p)
}

// Close closes the connection and makes room for another.
func (c *Conn) Close() error {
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
func (c *Conn) CloseWrite() error {
	c.answered.Store(true)
	c.limitLinger()
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// ParseIP parses an address with or without a port. The result is invalid on failure.
func ParseIP(text string) netip.Addr {
	withPort, err := netip.ParseAddrPort(text)
	ip := withPort.Addr()
	if err != nil {
		ip, _ = netip.ParseAddr(text)
	}
	return ip.Unmap().WithZone("")
}

// AddressOf turns a network address into a key for limits. It strips the port, and reduces IPv6 to
// a /64, which one host can own.
func AddressOf(remote string) string {
	switch ip := ParseIP(remote); {
	case ip.Is4():
		return ip.String()
	case ip.Is6():
		return netip.PrefixFrom(ip, 64).Masked().String()
	}
	return remote
}
