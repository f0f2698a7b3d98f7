package load

import (
	"errors"
	"fmt"
	"net"
	"time"
)

// Single is a sequential client with one connection.
type Single struct {
	host    string
	conn    net.Conn
	closed  bool      // the server closes the connection after the last response
	used    time.Time // time of the last response
	in, out []byte
}

// Dial connects to the server.
func (s *Server) Dial() (*Single, error) {
	conn, err := net.Dial("tcp", s.Host)
	if err != nil {
		return nil, err
	}
	return &Single{host: s.Host, conn: conn, used: time.Now()}, nil
}

// maxIdle is how long a connection may be idle before the client replaces it. The server closes
// idle connections after a minute.
const maxIdle = 10 * time.Second

// Close closes the connection.
func (c *Single) Close() error { return c.conn.Close() }

// Through produces a message to an empty partition, and consumes and acks it.
func (c *Single) Through(topic string, partition, size int) error {
	path := fmt.Sprintf("/v1/topics/%s/produce?partition=%d", topic, partition)
	if _, err := c.call(202, request("POST", path, c.host, newPayload(size))); err != nil {
		return err
	}

	path = fmt.Sprintf("/v1/topics/%s/consume?wait=10s&partition=%d", topic, partition)
	body, err := c.call(200, request("GET", path, c.host, nil))
	if err != nil {
		return err
	}
	got, err := messages(nil, body)
	if err != nil {
		return err
	}
	if len(got) != 1 {
		return fmt.Errorf("load: %d messages instead of one", len(got))
	}

	c.out = ackRequest(c.out[:0], c.host, topic, got)
	_, err = c.call(204, c.out)
	return err
}

// call sends a request and returns the body of the response, which is valid until the next call.
func (c *Single) call(want int, request []byte) ([]byte, error) {
	// The server closes connections that were opened while it was recovering its data.
	if c.closed || time.Since(c.used) > maxIdle {
		if err := c.reconnect(); err != nil {
			return nil, err
		}
	}
	if _, err := c.conn.Write(request); err != nil {
		return nil, fmt.Errorf("load: %.60q: %w", request, err)
	}

	c.in = c.in[:0]
	a, n, err := readResponse(c.conn, &c.in)
	c.closed = a.closes
	c.used = time.Now()
	switch {
	case err != nil:
		return nil, fmt.Errorf("load: response to %.60q: %w", request, err)
	case a.status != want:
		return nil, fmt.Errorf("load: %.60q got status %d instead of %d: %.200s",
			request, a.status, want, a.body)
	case n < len(c.in):
		return nil, errors.New("load: the server sent more than one response")
	}
	return a.body, nil
}

// reconnect replaces the connection. If it fails, the old connection stays.
func (c *Single) reconnect() error {
	conn, err := net.Dial("tcp", c.host)
	if err != nil {
		return err
	}
	c.conn.Close()
	c.conn = conn
	c.closed = false
	return nil
}
