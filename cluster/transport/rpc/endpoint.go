package rpc

import (
	"encoding/binary"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"narad/cluster/transport/wire"
	"narad/env"
)

// flushTimeout is how long Close waits for the last frames to be written.
const flushTimeout = time.Second

// Options configure an endpoint.
type Options struct {
	Env *env.Env
	Net env.Net // the endpoint closes it
	// Addr returns the address of a node, or "" for an unknown one.
	Addr func(node string) string
	// Slots limits concurrent handlers in each of [Messaging] and [Commits]. The minimum is 64.
	Slots int
	// TimingOut, if set, receives reports of peers that keep timing out. It must not block.
	TimingOut func(PeerTimingOut)
}

// Change reports that a session for ordinary calls started or ended. Up and down alternate for each
// peer and direction. An inbound session is up before its first request and down after its last.
type Change struct {
	Peer    string
	Up      bool
	Inbound bool // the session carries the peer's calls rather than this node's
}

// Observer is called when one of this node's calls finishes.
type Observer func(op wire.Op, took time.Duration, err error)

// lane is the purpose of a session, and the code of its hello frame.
type lane uint16

const (
	callLane lane = iota
	bulkLane
	postLane
)

// route identifies one lane to one peer.
type route struct {
	peer string
	lane lane
}

// Endpoint makes one node's calls and serves those of its peers.
type Endpoint struct {
	env       *env.Env
	net       env.Net
	addr      func(string) string
	timingOut func(PeerTimingOut)
	tasks     *env.Group
	handlers  [256]atomic.Pointer[handler] // by wire.Op
	gates     [classes]gate
	undos     undos
	lastCall  atomic.Uint64 // the last call number used, on any link
	observer  atomic.Pointer[Observer]
	spare     sync.Pool // of *Pending

	mu       sync.Mutex // guards the fields below
	closed   bool
	links    map[route]*link
	ordered  []*link // the values of links, oldest first
	inbound  map[route]*inbound
	conns    []*conn
	watchers []func(Change)
	timeouts map[string]timeouts // by peer
}

// New returns an endpoint that is ready to make calls. It serves peers after [Endpoint.Serve].
func New(o Options) *Endpoint {
	e := &Endpoint{
		env: o.Env, net: o.Net, addr: o.Addr, timingOut: o.TimingOut, tasks: o.Env.NewGroup(),
		links: map[route]*link{}, inbound: map[route]*inbound{},
		timeouts: map[string]timeouts{},
	}
	for class := range classes {
		e.gates[class].slots = class.slots(o.Slots)
		e.gates[class].waiting = map[string][]*Request{}
	}
	// Start at a random number, so that a cancel cannot hit a call from a previous run.
	seed := o.Env.Seed("rpc calls")
	e.lastCall.Store(binary.BigEndian.Uint64(seed[:]) >> 1)
	return e
}

// Handle registers an operation's handler. Call it before Serve.
func (e *Endpoint) Handle(op wire.Op, class Class, h Handler) {
	e.handlers[op].Store(&handler{class, h})
}

// Handler returns an operation's registered class and handler, so that a simulation can wrap them.
// The handler is nil if there is none.
func (e *Endpoint) Handler(op wire.Op) (Class, Handler) {
	if h := e.handlers[op].Load(); h != nil {
		return h.class, h.run
	}
	return 0, nil
}

// Watch registers fn to be called on each [Change]. fn blocks the session, so it may start calls
// but must not wait for them.
func (e *Endpoint) Watch(fn func(Change)) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.watchers = append(e.watchers, fn)
}

// Observe sets the call observer.
func (e *Endpoint) Observe(o Observer) { e.observer.Store(&o) }

// Serve starts accepting peer sessions in the background.
func (e *Endpoint) Serve() {
	e.tasks.Go("rpc accept", func() {
		for order := 0; ; order++ {
			s, err := e.net.Accept()
			if err != nil {
				return
			}
			e.tasks.Go("rpc serve", func() { e.serve(s, order) })
		}
	})
}

// Unreachable reports whether the last attempt to reach a peer failed. The endpoint keeps trying.
func (e *Endpoint) Unreachable(peer string) bool {
	l := e.findLink(route{peer: peer})
	return l != nil && l.unreachable()
}

// Close ends all sessions and calls, cancels the running handlers, and waits for them.
func (e *Endpoint) Close() {
	e.mu.Lock()
	e.closed = true
	links, conns := e.ordered, slices.Clone(e.conns)
	e.mu.Unlock()
	for _, l := range links {
		l.stop()
	}
	e.net.Close()
	for _, c := range conns {
		c.finish()
	}

	// Give the queued replies and cancels a moment to be written.
	until := e.env.Now().Add(flushTimeout)
	for _, c := range conns {
		c.ended.WaitUntil(until)
		c.close(ErrClosed)
	}
	e.tasks.Wait()
}

// announce reports the start or end of a session on the call lane to the watchers.
func (e *Endpoint) announce(r route, c Change) {
	if r.lane != callLane {
		return
	}
	e.mu.Lock()
	watchers := e.watchers
	e.mu.Unlock()
	c.Peer = r.peer
	for _, fn := range watchers {
		fn(c)
	}
}

func (e *Endpoint) findLink(r route) *link {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.links[r]
}

// link returns a route's link, creating it on first use.
func (e *Endpoint) link(r route) *link {
	e.mu.Lock()
	defer e.mu.Unlock()
	l := e.links[r]
	if l == nil {
		l = &link{e: e, route: r, wake: e.env.NewWaiter(), stopped: e.closed}
		e.links[r] = l
		e.ordered = append(e.ordered, l)
		if !e.closed {
			e.tasks.Go("rpc link", l.run)
		}
	}
	return l
}
