package httpfront

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"time"

	"narad/internal/certs"
	"narad/server/broker"
	"narad/server/internal/admit"
	"narad/server/internal/plainhttp"
)

// ListenTLS returns a listener whose connections speak TLS 1.2 or later, with the certificate that
// is current at their handshake. A handshake must end within timeout. Accept does not wait for it.
//
// Only HTTP/1.1 is offered. The broker's limits, and the detection of lost responses, assume one
// request at a time on a connection.
func ListenTLS(
	ln net.Listener, from *certs.Reloader, timeout time.Duration, logger *slog.Logger,
) net.Listener {
	return &tlsListener{Listener: ln, timeout: timeout, logger: logger, config: &tls.Config{
		MinVersion: tls.VersionTLS12,
		NextProtos: []string{"http/1.1"},
		// The key exchange follows this callback, and the signature follows the next. A handshake
		// can wait for the client between them.
		GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			return nil, hello.Conn.(*rawConn).takeSlot()
		},
		GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
			return &from.Current().Certificate, hello.Conn.(*rawConn).takeSlot()
		},
	}}
}

type tlsListener struct {
	net.Listener
	config  *tls.Config
	timeout time.Duration
	logger  *slog.Logger
}

func (l *tlsListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	raw := &rawConn{Conn: c}
	return &tlsConn{Conn: tls.Server(raw, l.config), raw: raw, listener: l}, nil
}

// rawConn is the connection under TLS. A handshake computes only while it holds a slot, and gives
// that up before any I/O, so that a slow client cannot keep it.
type rawConn struct {
	net.Conn
	slot *admit.Claim // only the handshake sets it
}

// NetConn lets a loop find its socket.
func (c *rawConn) NetConn() net.Conn { return c.Conn }

func (c *rawConn) takeSlot() (err error) {
	// There is no broker yet while a node starts.
	limited, ok := c.Conn.(*broker.Conn)
	if !ok || c.slot != nil {
		return nil
	}
	// When many clients connect at once, those that have given up must not delay the rest.
	if c.slot, err = limited.TakeHandshake(); err == nil && plainhttp.PeerOf(limited.Conn).HungUp {
		return io.EOF
	}
	return err
}

func (c *rawConn) releaseSlot() {
	if c.slot != nil {
		c.slot.Release()
		c.slot = nil
	}
}

func (c *rawConn) Read(p []byte) (int, error) {
	c.releaseSlot()
	return c.Conn.Read(p)
}

func (c *rawConn) Write(p []byte) (int, error) {
	c.releaseSlot()
	return c.Conn.Write(p)
}

func (c *rawConn) closeWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// tlsConn is a connection as net/http and the loops see it.
type tlsConn struct {
	*tls.Conn
	raw      *rawConn
	listener *tlsListener
}

// ConnectionState runs the handshake. Both call it once, on the connection's goroutine, before
// the first Read. That Read returns the handshake's error, if any.
func (c *tlsConn) ConnectionState() tls.ConnectionState {
	// Setting a deadline fails only on a closed connection.
	_ = c.SetDeadline(time.Now().Add(c.listener.timeout))
	err := c.Handshake()
	c.raw.releaseSlot()
	if err == nil {
		_ = c.SetDeadline(time.Time{})
		return c.Conn.ConnectionState()
	}

	c.listener.logger.Debug("TLS handshake failed", "client", c.RemoteAddr().String(), "error", err)
	if e, ok := errors.AsType[tls.RecordHeaderError](err); ok && e.Conn != nil {
		if first := e.RecordHeader[0]; 'A' <= first && first <= 'Z' { // of a method
			c.refusePlainHTTP()
		}
	}
	c.raw.Close()
	return tls.ConnectionState{}
}

// refusePlainHTTP responds without TLS. It then discards the rest of the request, until the
// handshake's deadline at most, so that the client sees the response rather than a reset.
//
// While HTTPS is being turned on, other nodes still accept the request. Clients try one of them
// after a 421, whereas a 400 would be final.
func (c *tlsConn) refusePlainHTTP() {
	const body = `{"error":"this port serves HTTPS: use an https:// URL"}` + "\n"
	_, err := fmt.Fprintf(c.raw, "HTTP/1.1 421 Misdirected Request\r\nConnection: close\r\n"+
		"Content-Type: application/json\r\nContent-Length: %d\r\n"+
		"X-Narad-Error-Code: %s\r\nX-Narad-Outcome: %s\r\n\r\n%s",
		len(body), broker.CodeWrongScheme, broker.NoEffect, body)
	if err == nil && c.raw.closeWrite() == nil {
		_, _ = io.Copy(io.Discard, c.raw) // an error means that the client is gone or too slow
	}
}

// CloseWrite half-closes the socket as well as the TLS stream.
func (c *tlsConn) CloseWrite() error {
	return errors.Join(c.Conn.CloseWrite(), c.raw.closeWrite())
}

// Close does not wait for TLS's closing alert, which blocks for 5 s if the client has stopped
// reading. A shutdown closes connections one after another.
func (c *tlsConn) Close() error {
	go c.Conn.Close()
	return nil
}
