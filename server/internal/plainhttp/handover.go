package plainhttp

import (
	"net"
	"sync"
	"time"
)

// handover is the listener that net/http serves. It accepts the connections passed to give.
type handover struct {
	addr      net.Addr
	conns     chan net.Conn
	closed    chan struct{}
	closeOnce sync.Once
}

func newHandover(addr net.Addr) *handover {
	return &handover{addr: addr, conns: make(chan net.Conn), closed: make(chan struct{})}
}

func (h *handover) Addr() net.Addr { return h.addr }

func (h *handover) Accept() (net.Conn, error) {
	select {
	case c := <-h.conns:
		return c, nil
	case <-h.closed:
		return nil, net.ErrClosed
	}
}

func (h *handover) Close() error {
	h.closeOnce.Do(func() { close(h.closed) })
	return nil
}

// give passes a connection to net/http. It closes the connection if the listener is closed.
func (h *handover) give(c net.Conn) {
	select {
	case h.conns <- c:
	case <-h.closed:
		c.Close()
	}
}

// replayed is a connection that first replays the bytes read before the handover.
type replayed struct {
	net.Conn
	rest []byte
	// headBy is the head deadline of a request that began before the handover.
	headBy time.Time
}

// SetReadDeadline caps the first deadline, which net/http sets for the head, at headBy.
func (c *replayed) SetReadDeadline(at time.Time) error {
	if by := c.headBy; !by.IsZero() && by.Before(at) {
		at = by
	}
	c.headBy = time.Time{}
	return c.Conn.SetReadDeadline(at)
}

func (c *replayed) Read(p []byte) (int, error) {
	if len(c.rest) == 0 {
		return c.Conn.Read(p)
	}
	n := copy(p, c.rest)
	c.rest = c.rest[n:]
	if len(c.rest) == 0 {
		c.rest = nil // free the buffer
	}
	return n, nil
}

// CloseWrite half-closes the connection. net/http calls it if it exists.
func (c *replayed) CloseWrite() error { return closeWrite(c.Conn) }

// closeWrite half-closes c, or does nothing if c does not support that.
func closeWrite(c net.Conn) error {
	if half, ok := c.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}
