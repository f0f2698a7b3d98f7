package plainhttp

import (
	"errors"
	"net"
)

// listener turns connections into sockets, which it spreads over its loops.
type listener struct {
	net.Listener
	loops []*loop
	next  int
}

// newListener starts the loops. If it cannot start any, connections pass through unchanged.
func newListener(ln net.Listener, o Options) *listener {
	l := &listener{Listener: ln}
	newPoller := newEmulator
	if _, ok := ln.(*net.TCPListener); ok {
		newPoller = newEpoll
	}
	for range o.Loops {
		p, err := newPoller()
		if err != nil {
			if !errors.Is(err, errors.ErrUnsupported) {
				o.Logger.Warn("cannot start an event loop", "error", err, "started", len(l.loops))
			}
			break
		}
		l.loops = append(l.loops, newLoop(p, o.Commit))
	}
	return l
}

func (l *listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil || len(l.loops) == 0 {
		return c, err
	}
	l.next = (l.next + 1) % len(l.loops)
	return l.loops[l.next].add(c), nil
}

// Close stops accepting. Each loop ends when its last socket is closed.
func (l *listener) Close() error {
	for _, loop := range l.loops {
		loop.stop()
	}
	return l.Listener.Close()
}

// socketOf returns the socket under c, or nil.
func socketOf(c net.Conn) *socket {
	if wrapper, ok := c.(interface{ NetConn() net.Conn }); ok {
		return socketOf(wrapper.NetConn())
	}
	s, _ := c.(*socket)
	return s
}
