package compattest

import (
	"context"
	"crypto/rand"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"

	"narad/env"
	"narad/env/vfs"
)

// clock is an [env.Backend] on goroutines, whose wall clock is ahead of the bubble's by offset. The
// bubble cannot be in the past itself, because the monotonic clock would be negative there.
type clock struct {
	offset time.Duration
	mu     sync.Mutex // guards Waiter.Sim
}

func clockAt(t time.Time) *clock { return &clock{offset: time.Until(t)} }

func (c *clock) env() *env.Env   { return env.Simulated(c, vfs.OS{}) }
func (c *clock) time() time.Time { return time.Now().Add(c.offset) }

func (*clock) Now() env.Instant      { return env.OS().Now() }
func (c *clock) Wall() env.Wall      { return env.Wall(c.time().UnixNano()) }
func (*clock) Go(_ string, f func()) { go f() }
func (*clock) Point(string)          {}

func (*clock) Seed(string) (seed [32]byte) {
	rand.Read(seed[:])
	return seed
}

func (c *clock) permit(w *env.Waiter) chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if w.Sim.Task == nil {
		w.Sim.Task = make(chan struct{}, 1)
	}
	return w.Sim.Task.(chan struct{})
}

func (c *clock) Unpark(w *env.Waiter) {
	select {
	case c.permit(w) <- struct{}{}:
	default:
	}
}

func (c *clock) Park(w *env.Waiter, until env.Instant) bool {
	permit := c.permit(w)
	var timeout <-chan time.Time
	if until != env.Forever && len(permit) == 0 {
		timeout = time.After(until.Sub(c.Now()))
	}
	select {
	case <-permit:
		return true
	case <-timeout:
		return false
	}
}

// network connects listeners and diallers in memory.
type network struct{ listeners sync.Map }

func (n *network) listen(addr string) (net.Listener, error) {
	l := &listener{
		addr:  net.TCPAddrFromAddrPort(netip.MustParseAddrPort(addr)),
		conns: make(chan net.Conn), closed: make(chan struct{}), deadline: make(chan struct{}, 1),
	}
	l.close = sync.OnceFunc(func() { close(l.closed) })
	n.listeners.Store(addr, l)
	return l, nil
}

func (n *network) dial(ctx context.Context, addr string) (net.Conn, error) {
	refused := &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	found, ok := n.listeners.Load(addr)
	if !ok {
		return nil, refused
	}
	l := found.(*listener)
	// A relay between two pipes stands in for the kernel's buffers, so both ends can write at once.
	near, a := net.Pipe()
	far, b := net.Pipe()
	select {
	case l.conns <- conn{far, l.addr}:
	case <-l.closed:
		return nil, refused
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	go relay(a, b)
	go relay(b, a)
	return conn{near, l.addr}, nil
}

func relay(to, from net.Conn) {
	io.Copy(to, from)
	to.Close()
}

type conn struct {
	net.Conn
	addr net.Addr
}

func (c conn) LocalAddr() net.Addr  { return c.addr }
func (c conn) RemoteAddr() net.Addr { return c.addr }

type listener struct {
	addr             net.Addr
	conns            chan net.Conn
	closed, deadline chan struct{}
	close            func()
}

func (l *listener) Addr() net.Addr { return l.addr }

func (l *listener) Close() error {
	l.close()
	return nil
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	case <-l.deadline:
		return nil, os.ErrDeadlineExceeded
	}
}

// SetDeadline supports only what a server uses it for: to interrupt one Accept.
func (l *listener) SetDeadline(t time.Time) error {
	select {
	case <-l.deadline:
	default:
	}
	if !t.IsZero() {
		l.deadline <- struct{}{}
	}
	return nil
}
