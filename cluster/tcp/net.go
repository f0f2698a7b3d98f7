package tcp

import (
	"context"
	"crypto/tls"
	"net"
	"sync/atomic"
	"time"

	"narad/env"
)

// conn is a connection to another node.
type conn struct {
	*tls.Conn
	peer string
}

// Peer implements [env.Session].
func (c *conn) Peer() string { return c.peer }

// Close closes the socket. It skips the farewell of TLS, which waits for a stalled peer.
func (c *conn) Close() error { return c.NetConn().Close() }

// service passes the connections of one purpose to their user.
type service struct {
	open     context.Context // ends with Close
	end      context.CancelFunc
	started  atomic.Bool
	arrivals chan *conn
}

func newService() *service {
	s := &service{arrivals: make(chan *conn)}
	s.open, s.end = context.WithCancel(context.Background())
	return s
}

// serving reports whether the user accepts connections. A node that still recovers its data
// refuses them, so a caller knows that its request was not delivered.
func (s *service) serving() bool { return s.started.Load() && s.open.Err() == nil }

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

// Net returns the sessions of the port. Closing it leaves the streams alone.
func (p *Port) Net() env.Net { return sessions{p.services[forCalls], p} }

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

// Streams returns the listener for the connections of [Port.DialStream]. Closing it ends these
// dials too, and leaves the sessions alone.
func (p *Port) Streams() net.Listener { return streams{p.services[forStreams], p} }

// DialStream connects with whichever node of the cluster listens at addr.
func (p *Port) DialStream(addr string, timeout time.Duration) (net.Conn, error) {
	c, err := p.dial(forStreams, "", addr, timeout)
	if err != nil {
		return nil, err
	}
	return c, nil
}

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
