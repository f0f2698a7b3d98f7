package tcp

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"sync/atomic"
	"time"

	"narad/env"
)

// conn is a connection to another node.
type conn struct {
	*tls.Conn
	peer     string
	verified io.Closer // from the Verifier; may be nil
}

// Verifier checks a peer's identity beyond its name. It runs at both ends of a new session and may
// exchange messages on conn. addr is the dialled address, or "" at the accepting end. The session
// closes the result when it ends.
type Verifier func(conn net.Conn, node, addr string) (io.Closer, error)

// verify runs the service's verifier, if it has one.
func (s *service) verify(c *conn, addr string) (err error) {
	if s.verifier != nil {
		c.verified, err = s.verifier(&conn{Conn: c.Conn}, c.peer, addr)
	}
	return err
}

// Peer implements [env.Session].
func (c *conn) Peer() string { return c.peer }

// Ready implements [env.ReadySession].
func (c *conn) Ready(n int) bool {
	s, ok := c.NetConn().(interface{ ready(n int) bool })
	return ok && s.ready(n)
}

// Close closes the socket. It skips TLS close_notify, which would block on a stalled peer.
func (c *conn) Close() error {
	if c.verified != nil {
		defer c.verified.Close()
	}
	return c.NetConn().Close()
}

// service hands the connections for one purpose to their user.
type service struct {
	open     context.Context // cancelled by Close
	end      context.CancelFunc
	started  atomic.Bool // the user has called Accept
	arrivals chan *conn
	verifier Verifier // set before the service is used
}

func newService() *service {
	s := &service{arrivals: make(chan *conn)}
	s.open, s.end = context.WithCancel(context.Background())
	return s
}

// serving reports whether the user is accepting connections. A node that is still recovering
// rejects them, so callers know that their requests were not delivered.
func (s *service) serving() bool { return s.started.Load() && s.open.Err() == nil }

// offer waits for the user to accept c. It returns false if the service is closed first.
func (s *service) offer(c *conn) bool {
	select {
	case s.arrivals <- c:
		return true
	case <-s.open.Done():
		return false
	}
}

// next returns the next connection, or nil after Close.
func (s *service) next() *conn {
	s.started.Store(true)
	select {
	case c := <-s.arrivals:
		return c
	case <-s.open.Done():
		return nil
	}
}

func (s *service) Close() error {
	s.end()
	return nil
}

// Verify sets the session verifier. Call it before the first use of [Port.Net].
func (p *Port) Verify(v Verifier) { p.services[forCalls].verifier = v }

// Net returns the port's sessions. Closing it does not affect the streams.
func (p *Port) Net() env.Net { return sessions{p.services[forCalls], p} }

// sessions is the view of a port that package rpc uses.
type sessions struct {
	*service
	port *Port
}

func (s sessions) Dial(node, addr string, until env.Instant) (env.Session, error) {
	c, err := s.port.dial(forCalls, node, addr, until.Sub(env.OS().Now()))
	if err != nil {
		return nil, err
	}
	return c, nil
}

func (s sessions) Accept() (env.Session, error) {
	if c := s.next(); c != nil {
		return c, nil
	}
	return nil, net.ErrClosed
}

// Streams returns the listener for [Port.DialStream] connections. Closing it also cancels those
// dials, but does not affect the sessions.
func (p *Port) Streams() net.Listener { return streams{p.services[forStreams], p} }

// DialStream connects to whichever cluster node is listening at addr.
func (p *Port) DialStream(addr string, timeout time.Duration) (net.Conn, error) {
	c, err := p.dial(forStreams, "", addr, timeout)
	if err != nil {
		return nil, err
	}
	return c, nil
}

// streams is the view of a port that Raft uses.
type streams struct {
	*service
	port *Port
}

func (s streams) Addr() net.Addr { return s.port.listener.Addr() }

func (s streams) Accept() (net.Conn, error) {
	if c := s.next(); c != nil {
		return c, nil
	}
	return nil, net.ErrClosed
}
