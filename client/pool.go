package client

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"os"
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
	handshake chan error       // gets its result; nil once that is known, and without TLS
	dialled   time.Time
	idleSince time.Time
}

// close may be called concurrently with reads and writes, and interrupts them. It skips TLS's
// closing alert, which could block.
func (c *conn) close() { _ = c.tcp.Close() }

// pool holds the idle connections to one node. It is safe for concurrent use.
type pool struct {
	address    string
	tls        *tls.Config // nil for plain HTTP
	maxIdle    int
	handshakes *handshakes // the node's

	mu     sync.Mutex
	idle   []*conn     // in the order of idleSince
	expiry *time.Timer // runs expire; nil only if idle is empty
}

func newPool(n *node, maxIdle int, roots *x509.CertPool) *pool {
	p, u := &pool{maxIdle: maxIdle, handshakes: &n.handshakes}, &n.url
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
	for c := p.takeOrWait(ctx); c != nil; c = p.takeOrWait(ctx) {
		unused := c.handshake != nil
		switch err := p.awaitHandshake(ctx, c); {
		case err == nil && (isQuiet(c.socket) || unused && c.hasOnlyTickets()):
			return c, nil
		case err == nil:
			c.close()
		case ctx.Err() != nil:
			return nil, err
		}
	}
	c, err := p.dial(ctx)
	if err == nil {
		err = p.awaitHandshake(ctx, c)
	}
	if err != nil {
		return nil, err
	}
	return c, nil
}

// hasOnlyTickets reads the session tickets that proxies send after a handshake, and reports whether
// nothing follows them.
func (c *conn) hasOnlyTickets() bool {
	_ = c.tcp.SetReadDeadline(time.Now().Add(time.Millisecond)) // if it is closed, Read fails
	_, err := c.stream.Read(make([]byte, 1))
	timedOut := errors.Is(err, os.ErrDeadlineExceeded)
	return timedOut && c.tcp.SetReadDeadline(time.Time{}) == nil && isQuiet(c.socket)
}

// takeOrWait returns an idle connection, or nil once the caller may dial or ctx has ended.
func (p *pool) takeOrWait(ctx context.Context) *conn {
	c := p.takeNewest()
	for c == nil && p.handshakes.areSlow() && sleep(ctx, handshakePoll) {
		c = p.takeNewest()
	}
	return c
}

// takeNewest prefers a connection that is not still waiting for its handshake.
func (p *pool) takeNewest() *conn {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, c := range slices.Backward(p.idle) {
		if c.handshake == nil || len(c.handshake) > 0 || i == 0 {
			p.idle = slices.Delete(p.idle, i, i+1)
			return c
		}
	}
	return nil
}

func (p *pool) dial(ctx context.Context) (*conn, error) {
	tcp, err := dialer.DialContext(ctx, "tcp", p.address)
	if err != nil {
		// The dialer can notice the deadline before ctx does. The node would then be blamed.
		if deadline, ok := ctx.Deadline(); ok && !time.Now().Before(deadline) {
			<-ctx.Done()
		}
		return nil, err
	}
	c := &conn{tcp: tcp, stream: tcp, dialled: time.Now()}
	c.socket, err = tcp.(*net.TCPConn).SyscallConn()
	if err != nil {
		c.close()
		return nil, err
	}
	if p.tls != nil {
		p.startHandshake(c)
	}
	c.limited.R = c.stream
	c.reader = bufio.NewReaderSize(&c.limited, readBufferBytes)
	return c, nil
}

func (p *pool) startHandshake(c *conn) {
	secure, result := tls.Client(c.tcp, p.tls), make(chan error, 1)
	c.stream, c.handshake = secure, result
	began := p.handshakes.begin()
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), handshakeTimeout)
		defer cancel()
		err := secure.HandshakeContext(ctx)
		p.handshakes.end(began, err)
		result <- err
	}()
}

// awaitHandshake returns once c can carry a request. After an error the caller no longer owns c.
//
// If ctx ends first, the handshake is left to the next request. When a fleet connects at once, each
// retry would otherwise join the end of the server's queue, and lengthen it.
func (p *pool) awaitHandshake(ctx context.Context, c *conn) error {
	if c.handshake == nil {
		return nil
	}
	select {
	case err := <-c.handshake:
		c.handshake = nil
		if err != nil {
			c.close()
		}
		return err
	case <-ctx.Done():
		p.put(c)
		return ctx.Err()
	}
}

// put takes back a connection that is unused, or whose response has been read completely.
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
