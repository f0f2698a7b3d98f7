package plainhttp

import (
	"net"
	"syscall"
)

// Peer is what the kernel knows about the other end of a connection. The zero value is an open
// connection with nothing to send, and is also what a system that cannot tell reports.
type Peer struct {
	HungUp bool // it has closed the connection, or half-closed it
	Reset  bool // nothing more can reach it
	// Unacked is the number of written bytes that it has not acknowledged. Unsent of them have not
	// left this machine.
	Unacked, Unsent int
}

// PeerOf returns the current state of a connection that was passed to [Options.Wrap].
func PeerOf(c net.Conn) (p Peer) {
	switch c := c.(type) {
	case *socket:
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.closed {
			return Peer{HungUp: true}
		}
		return c.fd.peer()
	case syscall.Conn:
		if raw, err := c.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { p = peerOfSocket(int(fd)) }) // fails only if c is closed
		}
	}
	return p
}

// SawHangUp reports whether the loop has noticed that the client has closed or half-closed the
// connection. Unlike [PeerOf] it makes no system call, and so may be out of date.
func (a *Response) SawHangUp() bool {
	s := a.conn.socket
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.hungUp
}
