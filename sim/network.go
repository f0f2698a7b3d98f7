package sim

import (
	"errors"
	"slices"
	"time"

	"narad/env"
)

// NetConfig configures a link. Rates are in parts per million (ppm) of writes. The zero value is a
// reliable link with negligible delay; a new world's links have a delay of 50 µs to 2 ms.
type NetConfig struct {
	Delay  Range // per write
	Slow   int   // ppm of writes further delayed by SlowBy; later writes queue behind them
	SlowBy Range
	Break  int // ppm of writes that break their session
	// BytesPerSecond limits each direction of a session; 0 means no limit.
	BytesPerSecond int64
}

// defaultNet is a healthy local network.
var defaultNet = NetConfig{Delay: Range{50 * time.Microsecond, 2 * time.Millisecond}}

// Network carries sessions between machines. A machine's name is both its address and its node
// name. Links are directional, and sessions behave like TCP connections:
//
//   - A cut link is silent: data is held and delivered once the link reopens.
//   - A machine without a listening process refuses connections.
//   - When a process ends, its peers are notified and its last bytes may be lost.
//   - After a power loss, a peer notices nothing until it writes.
type Network struct {
	w        *World
	config   NetConfig
	machines map[string]*Machine
	links    map[link]*linkState
	held     []*session // session ends whose data is held at a cut link
}

type link struct{ from, to string }

type linkState struct {
	cut    bool
	config *NetConfig // points to the network's default unless overridden
}

func (n *Network) init(w *World) {
	*n = Network{w: w, config: defaultNet}
	n.machines = map[string]*Machine{}
	n.links = map[link]*linkState{}
}

// Configure sets the default configuration, used by all links without an override.
func (n *Network) Configure(c NetConfig) { n.config = c }

// Config returns the default link configuration.
func (n *Network) Config() NetConfig { return n.config }

// ConfigureLink overrides the configuration of the link from one machine to another, until Heal.
func (n *Network) ConfigureLink(from, to string, c NetConfig) { n.link(from, to).config = &c }

// Partition cuts the link from one machine to another. The reverse direction is unaffected.
func (n *Network) Partition(from, to string) {
	n.link(from, to).cut = true
	n.w.stats.Partitions++
	n.w.report(Incident{Kind: LinkCut, Machine: from, Peer: to})
	n.w.reachChanged()
	if n.w.Logging() {
		n.w.Notef(FaultLine, "network: cut %s -> %s", from, to)
	}
}

// Isolate cuts all links to and from a machine.
func (n *Network) Isolate(name string) {
	for _, m := range n.w.machines {
		if m.name != name {
			n.Partition(name, m.name)
			n.Partition(m.name, name)
		}
	}
}

// Reopen undoes a Partition and delivers the data held on that link.
func (n *Network) Reopen(from, to string) {
	n.link(from, to).cut = false
	n.w.report(Incident{Kind: LinkReopened, Machine: from, Peer: to})
	if n.w.Logging() {
		n.w.Notef(HealedLine, "network: reopened %s -> %s", from, to)
	}
	n.resend()
}

// Heal reopens every link and removes all ConfigureLink overrides.
func (n *Network) Heal() {
	for ends, l := range n.links { // order-free: each is set to the same value
		if l.cut {
			n.w.report(Incident{Kind: LinkReopened, Machine: ends.from, Peer: ends.to})
		}
		*l = linkState{config: &n.config}
	}
	if n.w.Logging() {
		n.w.Notef(HealedLine, "network: healed")
	}
	n.resend()
}

// Cut reports whether the link from one machine to another is cut.
func (n *Network) Cut(from, to string) bool {
	l := n.links[link{from, to}]
	return l != nil && l.cut
}

// Break resets all sessions between two machines. Data in flight may be lost.
func (n *Network) Break(a, b string) {
	if p := n.machines[a].process; p != nil {
		for _, s := range p.sessions {
			if s.remote == b {
				s.reset()
			}
		}
	}
}

// link returns the state of a link, creating it on first use.
func (n *Network) link(from, to string) *linkState {
	k := link{from, to}
	l := n.links[k]
	if l == nil {
		l = &linkState{config: &n.config}
		n.links[k] = l
	}
	return l
}

// resend reschedules the data held on links that have reopened.
func (n *Network) resend() {
	n.w.reachChanged()
	n.held = slices.DeleteFunc(n.held, func(s *session) bool {
		if !s.link.cut {
			s.held = false
			s.schedule(n.w.now + s.delay(n.w.draw(1<<32)))
		}
		return !s.held
	})
}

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
	dialling []*session // waiting in Dial; Close must wake them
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
	for !s.established && !s.peerClosed && !s.closed {
		if !w.park(o.p, &s.reader, until, "dial") {
			break
		}
	}
	o.dialling = without(o.dialling, s)

	if s.established && !s.closed {
		return s, nil
	}
	s.Close()
	if s.peerClosed {
		return nil, errRefused
	}
	return nil, errDialTimeout
}

// admit handles an incoming connection on s's machine.
func (n *Network) admit(s *session) {
	p := n.machines[s.local].process
	listening := p != nil && !p.dead && p.port != nil && !p.port.closed
	if !listening {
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
		s.closed = true
		s.unread = nil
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
