package load

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// loop runs sessions, each with its own connection.
type loop struct {
	errs      chan error // first session error
	abandoned atomic.Bool
	group     sync.WaitGroup
}

// startLoop starts the sessions. A session ends when its next method returns never.
func startLoop(host string, secure *tls.Config, all []session) (*loop, error) {
	conns, err := dialAll(host, secure, len(all))
	if err != nil {
		return nil, err
	}
	l := &loop{errs: make(chan error, 1)}
	var live atomic.Int64 // sessions that have not ended
	live.Store(int64(len(all)))
	for i, s := range all {
		l.group.Go(func() {
			defer live.Add(-1)
			if err := drive(s, conns[i]); err != nil && !l.abandoned.Load() {
				l.fail(err)
			}
		})
	}
	l.group.Go(func() { // closing the connections unblocks sessions that are awaiting a response
		for !l.abandoned.Load() && live.Load() > 0 {
			time.Sleep(10 * time.Millisecond)
		}
		closeAll(conns)
	})
	return l, nil
}

// wait waits for all sessions to end and returns the first error.
func (l *loop) wait() error {
	l.group.Wait()
	select {
	case err := <-l.errs:
		return err
	default:
		return nil
	}
}

// fail records err, unless a session has already failed.
func (l *loop) fail(err error) {
	select {
	case l.errs <- err:
	default:
	}
}

// dialAll opens n connections. Loopback connections use different source addresses, because the
// server applies its per-client limits by address. They use TLS unless secure is nil.
func dialAll(host string, secure *tls.Config, n int) ([]net.Conn, error) {
	conns := make([]net.Conn, 0, n)
	for i := range n {
		c, err := dialFrom(host, i)
		if err == nil && secure != nil {
			c, err = handshake(c, secure)
		}
		if err != nil {
			closeAll(conns)
			return nil, fmt.Errorf("load: %w", err)
		}
		conns = append(conns, c)
	}
	return conns, nil
}

// dialFrom opens the i-th connection. It falls back to the default source address, because only
// Linux has more than one loopback address.
func dialFrom(host string, i int) (net.Conn, error) {
	d := net.Dialer{Timeout: 10 * time.Second}
	if strings.HasPrefix(host, "127.") {
		from := d
		from.LocalAddr = &net.TCPAddr{IP: net.IPv4(127, 0, 0, byte(1+i%250))}
		if c, err := from.Dial("tcp", host); err == nil {
			return c, nil
		}
	}
	return d.Dial("tcp", host)
}

// handshake starts TLS on c, so that no measurement includes that. It closes c on failure.
func handshake(c net.Conn, config *tls.Config) (net.Conn, error) {
	secure := tls.Client(c, config)
	if err := secure.Handshake(); err != nil {
		c.Close()
		return nil, err
	}
	return secure, nil
}

func closeAll(conns []net.Conn) {
	for _, c := range conns {
		c.Close()
	}
}

// drive runs a session over a connection in the current goroutine.
func drive(s session, c net.Conn) error {
	var in []byte
	for {
		out, again := s.next()
		switch {
		case out == nil && again == never:
			return nil
		case out == nil && again == soon:
			time.Sleep(100 * time.Microsecond)
			continue
		case out == nil:
			sleepUntil(again) // a late request would count against the server
			continue
		}
		if _, err := c.Write(out); err != nil {
			return err
		}
		a, n, err := readResponse(c, &in)
		if err != nil {
			return err
		}
		if err := s.reply(a); err != nil {
			return err
		}
		if a.closes {
			return errClosing
		}
		in = append(in[:0], in[n:]...)
	}
}

// readResponse appends to *in until it starts with a complete response, which it returns with its
// length in bytes.
func readResponse(c net.Conn, in *[]byte) (response, int, error) {
	for {
		a, n, err := parseResponse(*in)
		if err != nil || n > 0 {
			return a, n, err
		}
		if *in, err = readMore(c, *in); err != nil {
			return response{}, 0, err
		}
	}
}

var errClosing = errors.New("load: the server closed the connection")

// readMore reads from a connection and appends to in.
func readMore(c net.Conn, in []byte) ([]byte, error) {
	in = grown(in)
	n, err := c.Read(in[len(in):cap(in)])
	return in[:len(in)+n], err
}

// grown returns in with at least 1 KiB of spare capacity.
func grown(in []byte) []byte {
	if cap(in)-len(in) < 1024 {
		in = append(make([]byte, 0, max(8192, 2*cap(in))), in...)
	}
	return in
}
