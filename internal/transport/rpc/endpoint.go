package rpc

import (
	"encoding/binary"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"narad/env"
	"narad/internal/transport/wire"
)

// flushTime is how long Close waits for the last frames to leave.
const flushTime = time.Second

// Options configure an endpoint.
type Options struct {
	Env *env.Env
	Net env.Net // the endpoint closes it
	// Addr returns the address of a node, or "" for an unknown one.
	Addr func(node string) string
	// Slots bounds the running handlers of [Messaging], and those of [Commits]. It is 64 at least.
	Slots int
}

// Change reports that a session for ordinary calls began or ended. For one peer and direction, up
// and down alternate. An inbound session is up before its first request and down after its last
// one.
type Change struct {
	Peer    string
	Up      bool
	Inbound bool // the session carries the calls of the peer; otherwise those of this node
}

// Observer hears the end of each call of this node.
type Observer func(op wire.Op, took time.Duration, err error)

// route names the sessions with one peer in one lane.
type route struct {
	peer string
	bulk bool
}

// Endpoint makes the calls of one node and serves those of its peers.
type Endpoint struct {
	env      *env.Env
	net      env.Net
	addr     func(string) string
	tasks    *env.Group
	handlers [256]atomic.Pointer[handler]
	gates    [classes]gate
	undos    undos
	lastCall atomic.Uint64
	observer atomic.Pointer[Observer]
	spare    sync.Pool // of *Pending

	mu       sync.Mutex // guards the fields below
	closed   bool
	links    map[route]*link
	ordered  []*link // the same links, by age
	inbound  map[route]*inbound
	conns    []*conn
	watchers []func(Change)
	refusals map[refusal]env.Instant // when the memory of each one ends
}

// New returns an endpoint that can call. It serves peers after [Endpoint.Serve].
func New(o Options) *Endpoint {
	e := &Endpoint{
		env: o.Env, net: o.Net, addr: o.Addr, tasks: o.Env.NewGroup(),
		links: map[route]*link{}, inbound: map[route]*inbound{},
		refusals: map[refusal]env.Instant{},
	}
	for class := range classes {
		e.gates[class].slots = class.slots(o.Slots)
	}
	// A cancel must not hit a call of this node's previous process.
	seed := o.Env.Seed("rpc calls")
	e.lastCall.Store(binary.BigEndian.Uint64(seed[:]) >> 1)
	return e
}

// Handle names the handler of an operation. Call it before Serve: a peer remembers a refusal.
func (e *Endpoint) Handle(op wire.Op, class Class, h Handler) {
	e.handlers[op].Store(&handler{class, h})
}

// Handler returns the arguments of the last Handle for an operation, so that a world can wrap them.
func (e *Endpoint) Handler(op wire.Op) (Class, Handler) {
	h := e.handlers[op].Load()
	return h.class, h.run
}

// Watch adds a function that hears each [Change]. The session waits for fn, so fn may start calls
// but must not wait for them.
func (e *Endpoint) Watch(fn func(Change)) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.watchers = append(e.watchers, fn)
}

// Observe sets the observer of calls.
func (e *Endpoint) Observe(o Observer) { e.observer.Store(&o) }

// Serve begins to accept the sessions of peers, and returns.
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
	until := e.env.Now().Add(flushTime)
	for _, c := range conns {
		c.ended.WaitUntil(until)
		c.close(ErrClosed)
	}
	e.tasks.Wait()
}

func (e *Endpoint) announce(r route, c Change) {
	if r.bulk {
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

// link returns the link of a route, and makes it at the first use.
func (e *Endpoint) link(r route) *link {
	e.mu.Lock()
	defer e.mu.Unlock()
	l := e.links[r]
	if l == nil {
		l = &link{e: e, route: r, wake: e.env.NewWaiter(), stopped: e.closed}
		e.links[r], e.ordered = l, append(e.ordered, l)
		if !e.closed {
			e.tasks.Go("rpc link", l.run)
		}
	}
	return l
}
