package plainhttp

import (
	"bufio"
	"crypto/tls"
	"errors"
	"net"
	"os"
)

// Under TLS, a socket's events do not tell whether a request is waiting. crypto/tls may have read
// it already, and new bytes may be half a record, or the alert that ends the stream. So a
// connection asks crypto/tls before it parks, and whenever bytes arrive during a long poll.

// handshaker is a connection with TLS. Its first call of ConnectionState runs the handshake, as
// net/http expects too. If that fails, so do all reads.
type handshaker interface {
	ConnectionState() tls.ConnectionState
}

// secureConn is a connection with TLS whose input can be inspected without waiting.
type secureConn struct {
	net.Conn
	socket *socket
	in     *bufio.Reader
	state  tls.ConnectionState
}

func newSecureConn(c net.Conn, under *socket) *secureConn {
	return &secureConn{Conn: c, socket: under, in: bufio.NewReaderSize(c, bufferSize)}
}

func (c *secureConn) Read(p []byte) (int, error) { return c.in.Read(p) }

// CloseWrite half-closes the connection.
func (c *secureConn) CloseWrite() error { return closeWrite(c.Conn) }

// peek reports whether Read would have to wait, and if not, whether it would fail. It must not run
// concurrently with Read.
func (c *secureConn) peek() (waits, ended bool) {
	c.socket.setNoWait(true)
	defer c.socket.setNoWait(false)
	_, err := c.in.Peek(1)
	waits = errors.Is(err, os.ErrDeadlineExceeded) // which crypto/tls survives
	return waits, err != nil && !waits
}

// handshakeAndServe is the goroutine of a new connection with TLS. A handshake computes for too
// long to run on a loop.
func (c *conn) handshakeAndServe(h handshaker) {
	c.secure.state = h.ConnectionState()
	c.base.TLS = &c.secure.state
	c.expectFirstRequest()
	c.serve(nil)
}

// watchSecureLocked cancels the request if the client has ended the stream, and otherwise looks
// again when more arrives. Like net/http, it gives up at a pipelined request.
func (c *conn) watchSecureLocked() {
	c.SetWriteDeadline(c.began.Add(c.server.web.WriteTimeout)) // TLS answers a key update at once
	switch waits, ended := c.secure.peek(); {
	case ended:
		c.cancel()
	case waits:
		c.socket.watchInput(func() { go c.rewatchSecure() })
	}
}

func (c *conn) rewatchSecure() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.watching {
		c.watchSecureLocked()
	}
}

// replayedSecure is a replayed connection whose requests net/http marks as secure.
type replayedSecure struct {
	*replayed
	secure *secureConn
}

func (c replayedSecure) ConnectionState() tls.ConnectionState { return c.secure.state }
