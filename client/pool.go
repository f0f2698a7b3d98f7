package client

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"net/url"
	"slices"
	"sync"
	"syscall"
	"time"
)

// readBufferBytes is the size of a connection's read buffer.
const readBufferBytes = 16 << 10

// conn is a connection to a node. It carries one request at a time.
type conn struct {
	tcp       net.Conn
	socket    syscall.RawConn  // of tcp
	stream    net.Conn         // tcp, or TLS over it
	limited   io.LimitedReader // stream, with a limit while headers are read
	reader    *bufio.Reader    // of limited
	dialled   time.Time
	idleSince time.Time
}

// close may be called concurrently with reads and writes, and interrupts them. It skips TLS's
// closing alert, which could block.
func (c *conn) close() { _ = c.tcp.Close() }

// pool holds the idle connections to one node. It is safe for concurrent use.
type pool struct {
	address string
	tls     *tls.Config // nil for plain HTTP
	maxIdle int

	mu     sync.Mutex
	idle   []*conn     // in the order of idleSince
	expiry *time.Timer // runs expire; nil only if idle is empty
}

func newPool(u *url.URL, maxIdle int, roots *x509.CertPool) *pool {
	p := &pool{maxIdle: maxIdle}
	port := "80"
	if u.Scheme == "https" {
		port = "443"
		p.tls = &tls.Config{ServerName: u.Hostname(), RootCAs: roots}
	}
	p.address = net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), port))
	return p
}

// get returns an idle connection, or a new one. It skips those that the server has closed, because
// a request that fails on one looks as if it may have taken effect.
func (p *pool) get(ctx context.Context) (*conn, error) {
	for c := p.takeNewest(); c != nil; c = p.takeNewest() {
		if isQuiet(c.socket) {
			return c, nil
		}
		c.close()
	}
	return p.dial(ctx)
}

func (p *pool) takeNewest() *conn {
	p.mu.Lock()
	defer p.mu.Unlock()
	last := len(p.idle) - 1
	if last < 0 {
		return nil
	}
	c := p.idle[last]
	p.idle = slices.Delete(p.idle, last, last+1)
	return c
}

func (p *pool) dial(ctx context.Context) (*conn, error) {
	tcp, err := dialer.DialContext(ctx, "tcp", p.address)
	if err != nil {
		return nil, err
	}
	c := &conn{tcp: tcp, stream: tcp, dialled: time.Now()}
	c.socket, err = tcp.(*net.TCPConn).SyscallConn()
	if err == nil && p.tls != nil {
		c.stream, err = handshake(ctx, tcp, p.tls)
	}
	if err != nil {
		c.close()
		return nil, err
	}
	c.limited.R = c.stream
	c.reader = bufio.NewReaderSize(&c.limited, readBufferBytes)
	return c, nil
}

func handshake(ctx context.Context, tcp net.Conn, config *tls.Config) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	secure := tls.Client(tcp, config)
	return secure, secure.HandshakeContext(ctx)
}

// put takes back a connection whose response has been read completely.
func (p *pool) put(c *conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c.idleSince = time.Now()
	if len(p.idle) >= p.maxIdle || c.idleSince.Sub(c.dialled) >= maxConnAge {
		c.close()
		return
	}
	p.idle = append(p.idle, c)
	if p.expiry == nil {
		p.expiry = time.AfterFunc(idleTimeout, p.expire)
	}
}

// expire closes the connections that have been idle for idleTimeout, and schedules its next run.
func (p *pool) expire() { p.closeIdleFor(idleTimeout) }

// closeIdleFor closes the connections that have been idle for at least d, and sets the timer for
// the oldest of the rest.
func (p *pool) closeIdleFor(d time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.idle) > 0 && time.Since(p.idle[0].idleSince) >= d {
		p.idle[0].close()
		p.idle = slices.Delete(p.idle, 0, 1)
	}
	if p.expiry != nil {
		p.expiry.Stop()
		p.expiry = nil
	}
	if len(p.idle) > 0 {
		p.expiry = time.AfterFunc(idleTimeout-time.Since(p.idle[0].idleSince), p.expire)
	}
}
