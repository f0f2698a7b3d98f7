package plainhttp

import (
	"net"
	"sync"
)

// limitedListener limits the number of open connections. The rest wait in the kernel's accept
// backlog.
//
// netutil.LimitListener is unsuitable because it hides CloseWrite, without which a client rejected
// mid-upload would see a reset instead of the response.
type limitedListener struct {
	net.Listener
	permits   chan struct{}
	closed    chan struct{}
	closeOnce sync.Once
}

// Limit returns a listener that accepts from ln while fewer than limit connections are open.
func Limit(ln net.Listener, limit int) net.Listener {
	return &limitedListener{Listener: ln, permits: make(chan struct{}, limit), closed: make(chan struct{})}
}

func (l *limitedListener) Accept() (net.Conn, error) {
	select {
	case l.permits <- struct{}{}:
	case <-l.closed:
		return nil, net.ErrClosed
	}
	c, err := l.Listener.Accept()
	if err != nil {
		<-l.permits
		return nil, err
	}
	return &limitedConn{Conn: c, release: sync.OnceFunc(func() { <-l.permits })}, nil
}

func (l *limitedListener) Close() error {
	l.closeOnce.Do(func() { close(l.closed) })
	return l.Listener.Close()
}

// limitedConn returns its permit when it is closed.
type limitedConn struct {
	net.Conn
	release func()
}

func (c *limitedConn) Close() error {
	defer c.release()
	return c.Conn.Close()
}

// CloseWrite half-closes the connection. net/http calls it if it exists.
func (c *limitedConn) CloseWrite() error { return closeWrite(c.Conn) }

func closeWrite(c net.Conn) error {
	if half, ok := c.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}
