//go:build integration

package systemtest

import (
	"context"
	"crypto/ed25519"
	crand "crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// network is an in-memory TCP. A cut link delays data until it heals, as retransmission does.
type network struct {
	latency time.Duration // maximum, one way

	mu        sync.Mutex // guards the fields below, and all hosts and connections
	listeners map[string]*listener
	conns     map[*conn]bool
	cuts      map[[2]string]int // by ordered pair of machines
	off       map[string]bool   // IP addresses without power, which do not even refuse a dial
}

// host is one process's network stack. One without a machine is never cut off.
type host struct {
	machine, ip string
	dead        bool
	reset       bool // its connections were not closed, so peers get a reset once it has power
	frozen      atomic.Bool
}

func newNetwork(latency time.Duration) *network {
	return &network{
		latency: latency, listeners: map[string]*listener{}, conns: map[*conn]bool{},
		cuts: map[[2]string]int{}, off: map[string]bool{},
	}
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// change runs f under the lock and wakes all readers.
func (n *network) change(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
	for c := range n.conns {
		signal(c.wake)
	}
}

// cut adds delta to the number of cuts between two machines.
func (n *network) cut(a, b string, delta int) {
	n.change(func() { n.cuts[[2]string{a, b}] += delta; n.cuts[[2]string{b, a}] += delta })
}

// thaw ends a freeze. A real server asks the kernel whether a client has left meanwhile. It cannot
// ask this network, so its writes to such a client fail instead.
func (n *network) thaw(h *host) {
	n.change(func() {
		h.frozen.Store(false)
		for c := range n.conns {
			if c.host == h && c.peer.closed {
				c.broken = true
			}
		}
	})
}

func (n *network) silent(from, to *host) bool {
	return n.cuts[[2]string{from.machine, to.machine}] > 0 || n.off[to.ip]
}

func (n *network) delay() time.Duration { return n.latency/4 + rand.N(n.latency*3/4) }

func (n *network) listen(h *host, addr string) (net.Listener, error) {
	l := &listener{
		n: n, host: h, addr: net.TCPAddrFromAddrPort(netip.MustParseAddrPort(addr)),
		wake: make(chan struct{}, 1),
	}
	n.change(func() { n.listeners[addr] = l })
	return l, nil
}

func (n *network) dial(ctx context.Context, from *host, addr string) (net.Conn, error) {
	if host, port, _ := net.SplitHostPort(addr); strings.HasSuffix(host, domain) {
		addr = net.JoinHostPort(ipOf(host), port)
	}
	for pause := n.delay(); ; pause = 250 * time.Millisecond {
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return nil, &net.OpError{Op: "dial", Net: "tcp", Err: ctx.Err()}
		}
		if c, err := n.connect(from, addr); c != nil || err != nil {
			return c, err
		}
	}
}

// domain ends every host name. The rest of the name spells the IP address.
const domain = ".test"

func hostName(ip string) string { return strings.ReplaceAll(ip, ".", "-") + domain }

func ipOf(host string) string { return strings.ReplaceAll(strings.TrimSuffix(host, domain), "-", ".") }

// lookUp is a DNS that is sometimes slow, and sometimes fails. A failure is a fault, so there is
// none during the setup, whose requests are not retried.
func (r *run) lookUp(_ context.Context, host string) ([]string, error) {
	switch n := rand.IntN(10); {
	case n == 0 && r.isSetUp.Load():
		return nil, &net.DNSError{Name: host, Err: "server misbehaving", IsTemporary: true}
	case n == 1:
		time.Sleep(rand.N(time.Second))
	}
	return []string{ipOf(host)}, nil
}

// certificate is self-signed, so it serves as the CA too.
type certificate struct{ pem, file, keyFile string }

func newCertificate(dir string) certificate {
	public, private, err := ed25519.GenerateKey(nil)
	check(err)
	template := &x509.Certificate{
		NotBefore: time.Now(), NotAfter: time.Now().AddDate(1, 0, 0), IsCA: true, BasicConstraintsValid: true,
		DNSNames: []string{hostName(proxyIP)}, IPAddresses: []net.IP{net.ParseIP(proxyIP)},
	}
	der := must(x509.CreateCertificate(crand.Reader, template, template, public, private))
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	key := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(private))})
	c := certificate{string(text), filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")}
	check(errors.Join(os.WriteFile(c.file, text, 0o600), os.WriteFile(c.keyFile, key, 0o600)))
	return c
}

// connect returns neither a connection nor an error if the attempt gets no response.
func (n *network) connect(from *host, addr string) (net.Conn, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.listeners[addr]
	switch {
	case l != nil && from.machine != "" && !from.dead && n.silent(from, l.host):
		return nil, nil
	case l == nil || l.closed || l.host.dead || from.dead:
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	}
	near := &conn{n: n, host: from, wake: make(chan struct{}, 1)}
	far := &conn{n: n, host: l.host, wake: make(chan struct{}, 1), peer: near}
	near.peer, n.conns[near], n.conns[far] = far, true, true
	l.backlog = append(l.backlog, far)
	signal(l.wake)
	return near, nil
}

// waitUntil waits for a signal, or until t unless it is zero.
func waitUntil(wake chan struct{}, t time.Time) {
	if t.IsZero() {
		<-wake
		return
	}
	timer := time.NewTimer(time.Until(t))
	defer timer.Stop()
	select {
	case <-wake:
	case <-timer.C:
	}
}

func passed(t time.Time) bool { return !t.IsZero() && !time.Now().Before(t) }

type listener struct {
	n        *network
	host     *host
	addr     net.Addr
	wake     chan struct{}
	backlog  []*conn
	deadline time.Time
	closed   bool
}

func (l *listener) Addr() net.Addr { return l.addr }

func (l *listener) Accept() (net.Conn, error) {
	l.n.mu.Lock()
	defer l.n.mu.Unlock()
	for {
		switch {
		case l.closed:
			return nil, net.ErrClosed
		case passed(l.deadline):
			return nil, os.ErrDeadlineExceeded
		case len(l.backlog) > 0:
			c := l.backlog[0]
			l.backlog = l.backlog[1:]
			return c, nil
		}
		until := l.deadline
		l.n.mu.Unlock()
		waitUntil(l.wake, until)
		l.n.mu.Lock()
	}
}

func (l *listener) SetDeadline(t time.Time) error {
	l.n.change(func() { l.deadline = t })
	signal(l.wake)
	return nil
}

func (l *listener) Close() error {
	l.n.change(func() {
		l.closed = true
		for _, c := range l.backlog {
			c.closed = true
		}
	})
	signal(l.wake)
	return nil
}

// conn is one end of a connection. Writes never block.
type conn struct {
	n        *network
	host     *host
	peer     *conn
	wake     chan struct{}
	in       []packet
	deadline time.Time
	closed   bool
	broken   bool // writes fail
}

type packet struct {
	data []byte
	due  time.Time
	held bool // written by a frozen process, and so not before it thaws
}

func (c *conn) LocalAddr() net.Addr              { return &net.TCPAddr{IP: net.ParseIP(c.host.ip)} }
func (c *conn) RemoteAddr() net.Addr             { return c.peer.LocalAddr() }
func (c *conn) SetWriteDeadline(time.Time) error { return nil }
func (c *conn) SetDeadline(t time.Time) error    { return c.SetReadDeadline(t) }

func (c *conn) SetReadDeadline(t time.Time) error {
	c.n.mu.Lock()
	defer c.n.mu.Unlock()
	c.deadline = t
	signal(c.wake)
	return nil
}

func (c *conn) Close() error {
	c.n.mu.Lock()
	defer c.n.mu.Unlock()
	c.closed = true
	delete(c.n.conns, c)
	signal(c.wake)
	signal(c.peer.wake)
	return nil
}

func (c *conn) Write(b []byte) (int, error) {
	c.n.mu.Lock()
	defer c.n.mu.Unlock()
	if c.closed || c.host.dead {
		return 0, net.ErrClosed
	}
	if c.broken {
		return 0, &net.OpError{Op: "write", Net: "tcp", Err: syscall.EPIPE}
	}
	if len(c.peer.in) == 0 {
		signal(c.peer.wake)
	}
	due := time.Now().Add(c.n.delay())
	c.peer.in = append(c.peer.in, packet{append([]byte(nil), b...), due, c.host.frozen.Load()})
	return len(b), nil
}

func (c *conn) Read(b []byte) (int, error) {
	c.n.mu.Lock()
	defer c.n.mu.Unlock()
	for {
		until := c.deadline
		switch far := c.peer.host; {
		case c.closed || c.host.dead:
			return 0, net.ErrClosed
		case passed(c.deadline):
			return 0, os.ErrDeadlineExceeded
		case c.n.silent(c.host, far), c.host.frozen.Load():
		case far.frozen.Load() && (len(c.in) == 0 || c.in[0].held):
		case far.reset:
			return 0, &net.OpError{Op: "read", Net: "tcp", Err: syscall.ECONNRESET}
		case len(c.in) > 0 && passed(c.in[0].due):
			n := copy(b, c.in[0].data)
			if c.in[0].data = c.in[0].data[n:]; len(c.in[0].data) == 0 {
				c.in = c.in[1:]
			}
			return n, nil
		case len(c.in) > 0:
			if until.IsZero() || c.in[0].due.Before(until) {
				until = c.in[0].due
			}
		case c.peer.closed || far.dead:
			return 0, io.EOF
		}
		c.n.mu.Unlock()
		waitUntil(c.wake, until)
		c.n.mu.Lock()
	}
}
