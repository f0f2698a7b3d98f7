package sim

import (
	"errors"
	"slices"

	"narad/env"
)

var (
	errRefused     = errors.New("sim: connection refused")
	errDialTimeout = errors.New("sim: dial timed out")
	errNetClosed   = errors.New("sim: use of a closed connection")
	errReset       = errors.New("sim: the session has ended")
)

// port implements [env.Net] for one process.
type port struct {
	p        *Process
	closed   bool
	acceptor env.Waiter
	backlog  []*session // waiting for Accept
	dialling []*session
}

// Net starts listening on the machine's current process and returns its network endpoint. The
// machine must have been booted.
func (m *Machine) Net() env.Net {
	p := m.process
	if p.port == nil || p.port.closed {
		p.port = &port{p: p}
	}
	return p.port
}

// Dial implements [env.Net].
func (o *port) Dial(node, addr string, until env.Instant) (env.Session, error) {
	w := o.p.w
	w.self("Dial")
	if o.closed {
		return nil, errNetClosed
	}
	if node != addr || w.network.machines[addr] == nil {
		return nil, errRefused
	}
	s := w.network.newSession(o.p.name, addr)
	s.adopt(o.p)
	s.post(packet{kind: packetOpen})
	o.dialling = append(o.dialling, s)
	for inTime := true; inTime && !s.established && !s.over && !s.closed; {
		inTime = w.park(o.p, &s.reader, until, "dial")
	}
	o.dialling = without(o.dialling, s)
	if s.established && !s.closed {
		return s, nil
	}
	s.Close()
	if s.over {
		return nil, errRefused
	}
	return nil, errDialTimeout
}

// admit handles an incoming connection on s's machine.
func (n *Network) admit(s *session) {
	p := n.machines[s.local].process
	if p == nil || p.dead || p.port == nil || p.port.closed {
		s.closed = true
		s.hangUp()
		return
	}
	n.w.stats.Sessions++
	s.adopt(p)
	s.post(packet{kind: packetAccept})
	p.port.backlog = append(p.port.backlog, s)
	n.w.unpark(&p.port.acceptor)
}

// Accept implements [env.Net].
func (o *port) Accept() (env.Session, error) {
	for len(o.backlog) == 0 && !o.closed {
		o.p.w.park(o.p, &o.acceptor, env.Forever, "accept")
	}
	if o.closed {
		return nil, errNetClosed
	}
	s := o.backlog[0]
	o.backlog = without(o.backlog, s)
	return s, nil
}

// Close implements [env.Net].
func (o *port) Close() error {
	o.closed = true
	(*backend)(o.p).Unpark(&o.acceptor)
	for _, s := range slices.Concat(o.backlog, o.dialling) {
		s.Close()
	}
	return nil
}

// dropSessions closes a dying process's sessions. Peers are not notified after a power loss.
func (p *Process) dropSessions(powered bool) {
	for _, s := range p.sessions {
		s.closed, s.unread = true, nil
		if p.w.draining {
			continue
		}
		s.loseSuffix()
		if powered {
			s.hangUp()
		}
	}
	p.sessions = nil
}

func without(list []*session, s *session) []*session {
	return slices.DeleteFunc(list, func(other *session) bool { return other == s })
}
