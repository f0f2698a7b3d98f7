package metaraft

import (
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// network connects numbered machines in memory and behaves like TCP: a dead process refuses
// connections, a partitioned link is silent, and its bytes arrive once it heals.
type network struct {
	mu        sync.Mutex // guards the network and its connections
	listeners map[string]*listener
	ends      map[*end]bool
	reach     func(from, to int) bool
	delay     atomic.Int64 // the time.Duration added to each write
	prefix    string       // address prefix
}

func newNetwork() *network {
	n := &network{listeners: map[string]*listener{}, ends: map[*end]bool{}, prefix: "host"}
	n.heal()
	return n
}

func (n *network) addr(machine int) string { return fmt.Sprint(n.prefix, machine) }

// takeAddress routes another machine's address to taker, and returns that address.
func (n *network) takeAddress(taker, other int) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.listeners[n.addr(other)] = n.listeners[n.addr(taker)]
	return n.addr(other)
}

func (n *network) heal() { n.partition(func(int, int) bool { return true }) }

func (n *network) isolate(one int) {
	n.partition(func(from, to int) bool { return from != one && to != one })
}

func (n *network) partition(reach func(from, to int) bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.reach = reach
	for e := range n.ends {
		e.wake()
	}
}

// reset breaks all connections and drops the bytes in flight.
func (n *network) reset() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for e := range n.ends {
		e.closed = true
		e.wake()
	}
}

type listener struct {
	machine int
	conns   chan net.Conn
	closed  chan struct{}
	started atomic.Bool // like the real port, refuse connections until the first Accept
}

func (l *listener) Addr() net.Addr { return nil }
func (l *listener) Close() error   { close(l.closed); return nil }

func (l *listener) Accept() (net.Conn, error) {
	l.started.Store(true)
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (n *network) attach(machine int) (net.Listener, func(string, time.Duration) (net.Conn, error)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	l := &listener{machine: machine, conns: make(chan net.Conn), closed: make(chan struct{})}
	n.listeners[n.addr(machine)] = l
	return l, func(addr string, limit time.Duration) (net.Conn, error) { return n.dial(machine, addr, limit) }
}

func (n *network) dial(from int, addr string, limit time.Duration) (net.Conn, error) {
	n.mu.Lock()
	l := n.listeners[addr]
	if l == nil || !l.started.Load() {
		n.mu.Unlock()
		return nil, syscall.ECONNREFUSED
	}
	near := &end{net: n, machine: from, woken: make(chan struct{}, 1)}
	far := &end{net: n, machine: l.machine, woken: make(chan struct{}, 1), other: near}
	near.other, n.ends[near], n.ends[far] = far, true, true
	n.mu.Unlock()
	select {
	case l.conns <- far:
		return near, nil
	case <-l.closed:
	case <-time.After(limit):
	}
	near.Close()
	far.Close()
	return nil, syscall.ECONNREFUSED
}

// end is one end of a connection.
type end struct {
	net.Conn // nil; supplies the unused methods
	net      *network
	machine  int
	other    *end
	woken    chan struct{}
	inbox    []byte
	closed   bool
	refused  bool // the remote machine has no record of this connection
	deadline time.Time
}

func (e *end) wake() {
	select {
	case e.woken <- struct{}{}:
	default:
	}
}

func (e *end) RemoteAddr() net.Addr { return &net.UnixAddr{} }

func (e *end) SetDeadline(t time.Time) error { e.deadline = t; return nil }

func (e *end) Read(b []byte) (int, error) {
	for {
		if n, err := e.take(b); n > 0 || err != nil {
			return n, err
		}
		var late <-chan time.Time
		if !e.deadline.IsZero() {
			late = time.After(time.Until(e.deadline))
		}
		select {
		case <-e.woken:
		case <-late:
			return 0, os.ErrDeadlineExceeded
		}
	}
}

func (e *end) take(b []byte) (int, error) {
	e.net.mu.Lock()
	defer e.net.mu.Unlock()
	switch {
	case e.closed:
		return 0, net.ErrClosed
	case e.refused:
		return 0, syscall.ECONNRESET
	case !e.net.reach(e.other.machine, e.machine):
		return 0, nil
	case len(e.inbox) == 0 && e.other.closed:
		return 0, io.EOF
	}
	n := copy(b, e.inbox)
	e.inbox = e.inbox[n:]
	return n, nil
}

func (e *end) Write(b []byte) (int, error) {
	time.Sleep(time.Duration(e.net.delay.Load()))
	e.net.mu.Lock()
	defer e.net.mu.Unlock()
	if e.closed {
		return 0, net.ErrClosed
	}
	e.other.inbox = append(e.other.inbox, b...)
	e.other.wake()
	return len(b), nil
}

func (e *end) Close() error {
	e.net.mu.Lock()
	defer e.net.mu.Unlock()
	e.closed = true
	delete(e.net.ends, e)
	e.wake()
	e.other.wake()
	return nil
}

func (n *network) setDelay(d time.Duration) { n.delay.Store(int64(d)) }
