package sim

import (
	"slices"
	"time"
)

// NetConfig describes a link. Rates are in millionths of the writes (ppm).
type NetConfig struct {
	Delay  Range // of a write
	Slow   int   // ppm of writes that take longer by SlowBy; later ones of the session wait behind
	SlowBy Range
	Break  int // ppm of writes that break their session
	// BytesPerSecond limits each direction of a session; 0 means no limit.
	BytesPerSecond int64
}

// defaultNet is a healthy local network.
var defaultNet = NetConfig{Delay: Range{50 * time.Microsecond, 2 * time.Millisecond}}

// Network carries the sessions between machines. The name of a machine is its address and the name
// of its node. Sessions behave like TCP:
//
//   - A cut link is silence. The bytes wait, and arrive when the link is open again.
//   - A machine without a listening process refuses a dial.
//   - The peers of a process that ends are notified, and its last bytes may be lost.
//   - After a power loss a peer learns nothing until it writes.
type Network struct {
	w        *World
	config   NetConfig
	machines map[string]*Machine
	links    map[link]*linkState
	held     []*session // the ends whose bytes wait at a cut
}

type link struct{ from, to string }

type linkState struct {
	cut    bool
	config *NetConfig
}

func (n *Network) init(w *World) {
	*n = Network{w: w, config: defaultNet}
	n.machines, n.links = map[string]*Machine{}, map[link]*linkState{}
}

// Configure changes all links without settings of their own, from now on.
func (n *Network) Configure(c NetConfig) { n.config = c }

// Config returns the settings of the links that have none of their own.
func (n *Network) Config() NetConfig { return n.config }

// ConfigureLink gives the way from one machine to another settings of its own, until Heal.
func (n *Network) ConfigureLink(from, to string, c NetConfig) { n.link(from, to).config = &c }

// Partition cuts the way from one machine to another, but not the way back.
func (n *Network) Partition(from, to string) {
	n.link(from, to).cut = true
	n.w.stats.Partitions++
	n.w.reachChanged()
	if n.w.Logging() {
		n.w.Logf("network: cut %s -> %s", from, to)
	}
}

// Isolate cuts all ways between a machine and the others.
func (n *Network) Isolate(name string) {
	for _, m := range n.w.machines {
		if m.name != name {
			n.Partition(name, m.name)
			n.Partition(m.name, name)
		}
	}
}

// Reopen ends the cut of one way.
func (n *Network) Reopen(from, to string) {
	n.link(from, to).cut = false
	if n.w.Logging() {
		n.w.Logf("network: reopened %s -> %s", from, to)
	}
	n.resend()
}

// Heal reopens every way, and takes the settings of single links back.
func (n *Network) Heal() {
	for _, l := range n.links { // order-free: each is set to the same value
		*l = linkState{config: &n.config}
	}
	if n.w.Logging() {
		n.w.Logf("network: healed")
	}
	n.resend()
}

// Cut reports whether the way from one machine to another is cut.
func (n *Network) Cut(from, to string) bool {
	l := n.links[link{from, to}]
	return l != nil && l.cut
}

// Break breaks all sessions between two machines.
func (n *Network) Break(a, b string) {
	if p := n.machines[a].process; p != nil {
		for _, s := range p.sessions {
			if s.remote == b {
				s.reset()
			}
		}
	}
}

func (n *Network) link(from, to string) *linkState {
	k := link{from, to}
	l := n.links[k]
	if l == nil {
		l = &linkState{config: &n.config}
		n.links[k] = l
	}
	return l
}

// resend puts the bytes on their way again that waited at a cut which has ended.
func (n *Network) resend() {
	n.w.reachChanged()
	n.held = slices.DeleteFunc(n.held, func(s *session) bool {
		if !s.way.cut {
			s.held = false
			s.schedule(n.w.now + s.delay(n.w.draw(1<<32)))
		}
		return !s.held
	})
}
