package tcp

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"narad/internal/certs"
)

const (
	handshakeTimeout = 5 * time.Second
	maxHandshakes    = 256 // connections that have not been admitted yet
	warnEvery        = 10 * time.Second
	acceptBackoff    = 50 * time.Millisecond // after a failed accept, e.g. when out of file descriptors
)

// HangUpGrace is how long a peer must keep hanging up before that counts as a mismatch.
const HangUpGrace = time.Second

// Config configures a node's port.
type Config struct {
	Node string
	// Secret is shared by all nodes. An empty secret admits anyone whose secret is also empty.
	Secret string
	// PreviousSecret, if set, is also offered and accepted, so that the secret can be rotated one
	// node at a time.
	PreviousSecret string
	// Certificates enables mutual TLS unless it is nil. Each handshake uses the current files. Any
	// certificate from the CA is accepted as a node's, so the CA should be dedicated to this
	// cluster.
	Certificates *certs.Reloader
	// CertificatesOptional also admits a peer that has only the secret, so that certificates can be
	// introduced one node at a time. A peer that has a certificate must still have a valid one.
	CertificatesOptional bool
	Logger               *slog.Logger // logs failed handshakes and lookups; may be nil
	// Dial and Lookup, if set, replace the operating system's outgoing sockets and DNS.
	Dial   func(ctx context.Context, addr string) (net.Conn, error)
	Lookup func(ctx context.Context, host string) ([]string, error)
}

// Port accepts and dials one node's connections.
type Port struct {
	config    Config
	secrets   [2]string // current and previous; equal if there is no previous one
	tls       *tls.Config
	listener  net.Listener
	services  [purposes]*service
	resolver  *resolver
	sightings Sightings
	tasks     sync.WaitGroup
	refused   atomic.Uint64

	mu          sync.Mutex // guards the fields below
	handshaking []net.Conn // not admitted yet, oldest first
	warned      time.Time
	hangUps     map[string]time.Time // by address: the first of consecutive hang-ups
}

// Open serves the listener, and closes it in [Port.Close].
func Open(listener net.Listener, c Config) (*Port, error) {
	if c.Node == "" || len(c.Node) > math.MaxUint8 {
		return nil, fmt.Errorf("the node name %q must be 1 to 255 bytes long", c.Node)
	}
	config, err := tlsConfig(c)
	if err != nil {
		return nil, err
	}
	p := &Port{config: c, tls: config, listener: listener, hangUps: map[string]time.Time{}}
	p.resolver = newResolver(c)
	p.secrets = [2]string{c.Secret, cmp.Or(c.PreviousSecret, c.Secret)}
	for use := range purposes {
		p.services[use] = newService()
	}
	p.tasks.Go(p.accept)
	return p, nil
}

// Refused returns the number of incoming connections whose handshake failed.
func (p *Port) Refused() uint64 { return p.refused.Load() }

// Close stops accepting and dialling. Open connections must be closed by their users.
func (p *Port) Close() error {
	for _, s := range p.services {
		s.Close()
	}
	err := p.listener.Close()
	p.tasks.Wait()
	return err
}

func (p *Port) accept() {
	for {
		raw, err := p.listener.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			p.dropHandshakes()
			return
		case err != nil:
			time.Sleep(acceptBackoff)
		default:
			p.beginHandshake(raw)
			p.tasks.Go(func() { p.admit(raw) })
		}
	}
}

// beginHandshake counts a new connection. At the limit it evicts the oldest rather than refuse the
// new one, so that idle clients cannot lock a member out.
func (p *Port) beginHandshake(raw net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.handshaking) == maxHandshakes {
		p.handshaking[0].Close()
		p.handshaking = slices.Delete(p.handshaking, 0, 1)
	}
	p.handshaking = append(p.handshaking, raw)
}

func (p *Port) endHandshake(raw net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.handshaking = slices.DeleteFunc(p.handshaking, func(c net.Conn) bool { return c == raw })
}

func (p *Port) dropHandshakes() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, raw := range p.handshaking {
		raw.Close()
	}
}

// admit passes a connection to its service, or closes it.
func (p *Port) admit(raw net.Conn) {
	raw.SetDeadline(time.Now().Add(handshakeTimeout))
	c := &conn{Conn: tls.Server(newSocket(raw), p.tls)}
	s, err := p.serverHandshake(c)
	p.endHandshake(raw)
	if err != nil {
		p.refused.Add(1)
		p.warn(raw, err)
		raw.Close()
		return
	}
	if s == nil || !s.takeOver(c) {
		c.Close()
	}
}

// takeOver verifies an admitted connection, lifts its handshake deadline and passes it to the
// service's user. It reports whether the user has it.
func (s *service) takeOver(c *conn) bool {
	if err := s.verify(c, ""); err != nil {
		return false
	}
	if err := c.SetDeadline(time.Time{}); err != nil {
		return false
	}
	return s.offer(c)
}

// Sightings returns where the port looks for its peers before it asks DNS.
func (p *Port) Sightings() *Sightings { return &p.sightings }

// dial connects to a node, or to any node if the name is empty. The timeout covers the lookup, the
// handshake and the verifier.
func (p *Port) dial(use purpose, node, addr string, timeout time.Duration) (*conn, error) {
	if seen, found := p.sightings.find(addr); found && !p.resolver.lastFound(addr, seen.ip) {
		_, port, _ := net.SplitHostPort(addr)
		c, err := p.dialAt(net.JoinHostPort(seen.ip, port), use, cmp.Or(node, seen.node), addr, timeout/2)
		if err == nil || errors.Is(err, errNotServing) { // which only the right node says
			return c, err
		}
		p.sightings.fail(addr, seen)
	}
	return p.dialAt(addr, use, node, addr, timeout)
}

// dialAt is like dial, and looks for the node with the address addr at target.
func (p *Port) dialAt(target string, use purpose, node, addr string, timeout time.Duration) (*conn, error) {
	ctx, cancel := context.WithTimeout(p.services[use].open, timeout)
	defer cancel()
	raw, err := p.resolver.dial(ctx, target)
	if err != nil {
		return nil, p.diagnose(target, err)
	}

	// Each step has the whole timeout. Together they take five round trips, so a distant peer would
	// otherwise be unreachable.
	step := func(do func() error) error {
		ctx, cancel := context.WithTimeout(p.services[use].open, timeout)
		defer cancel()
		disarm := context.AfterFunc(ctx, func() { raw.Close() }) // which interrupts do
		err := do()
		if !disarm() { // too late: the socket is being closed
			return ctx.Err()
		}
		return err
	}
	c := &conn{Conn: tls.Client(newSocket(raw), p.tls), peer: node}
	err = step(func() error { return p.diagnose(target, p.clientHandshake(c, use)) })
	if err == nil {
		err = step(func() error { return p.services[use].verify(c, addr) })
	}
	if err != nil {
		p.warn(raw, err)
		c.Close()
		return nil, fmt.Errorf("handshake with %s: %w", addr, err)
	}
	return c, nil
}

// diagnose records the result of a dial and returns it. A peer with another secret hangs up, but so
// does one that is exiting, so only hang-ups that persist become errHungUp.
func (p *Port) diagnose(addr string, err error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch since, repeated := p.hangUps[addr]; {
	case !errors.Is(err, errClosedEarly):
		delete(p.hangUps, addr)
	case !repeated:
		p.hangUps[addr] = time.Now()
	case time.Since(since) >= HangUpGrace:
		return errHungUp
	}
	return err
}

// warn logs a failed handshake that indicates a misconfiguration. It is rate-limited so that an
// outsider cannot flood the log.
func (p *Port) warn(raw net.Conn, err error) {
	if !IsMismatch(err) || p.config.Logger == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.warned) >= warnEvery {
		p.warned = time.Now()
		p.config.Logger.Warn("peer connection rejected",
			"other_end", raw.RemoteAddr().String(), "error", err)
	}
}
