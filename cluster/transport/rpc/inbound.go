package rpc

import (
	"errors"
	"maps"
	"slices"
	"sync"

	"narad/cluster/transport/wire"
	"narad/env"
)

var (
	errNoHello     = errors.New("the session does not begin with a hello")
	errReplaced    = errors.New("the peer has opened a newer session")
	errUnsupported = wire.Errorf(wire.Refused, "unsupported rpc operation")
)

// inbound serves the calls that arrive on one peer session.
type inbound struct {
	e *Endpoint
	route
	conn   *conn
	order  int        // position in the endpoint's accept order
	over   *env.Event // set once the watchers have been told that it ended
	inline Request    // reused for each inline handler

	mu      sync.Mutex          // guards running and the cancellation of its requests
	running map[uint64]*Request // requests that are running or queued at a gate
}

// serve reads a session until it ends.
func (e *Endpoint) serve(s env.Session, order int) {
	c := e.open(s, false, ioTimeout)
	hello, _, err := c.read()
	if err != nil || hello.Kind != wire.FrameHello || lane(hello.Code) > postLane {
		c.close(errNoHello)
		return
	}
	in := &inbound{
		e: e, route: route{s.Peer(), lane(hello.Code)}, conn: c, order: order,
		over: e.env.NewEvent(), running: map[uint64]*Request{},
	}
	if !in.replaceOlder() {
		c.close(errReplaced)
		return
	}

	// The peer is evidently up, so this node's own link to it need not wait out its backoff.
	if l := e.findLink(route{peer: in.peer}); l != nil {
		l.retry()
	}
	if l := e.findLink(route{in.peer, postLane}); l != nil {
		if in.lane == postLane {
			l.breaks.Add(1)
		}
		l.retry()
	}
	e.announce(in.route, Change{Up: true, Inbound: true})
	in.read()
	in.cancelAll()
	e.announce(in.route, Change{Inbound: true})
	in.over.Set()
}

// replaceOlder closes the route's previous session and waits for its last request to start. It
// returns false if a newer session has overtaken this one's hello.
func (in *inbound) replaceOlder() bool {
	e := in.e
	e.mu.Lock()
	older := e.inbound[in.route]
	if older != nil && older.order > in.order {
		e.mu.Unlock()
		return false
	}
	e.inbound[in.route] = in
	e.mu.Unlock()
	if older != nil {
		older.conn.close(errReplaced)
		older.over.Wait()
	}
	return true
}

func (in *inbound) read() {
	for {
		h, body, err := in.conn.read()
		if err != nil {
			return
		}
		switch h.Kind {
		case wire.FrameRequest:
			in.request(h, body)
		case wire.FramePost:
			in.post(h, body)
		case wire.FrameCancel:
			in.cancel(h.Call)
		case wire.FramePing:
			in.pong(h.Call)
		}
	}
}

// request runs an inline handler, or passes a copy of the request to its class's gate.
func (in *inbound) request(h wire.Header, body []byte) {
	r := &in.inline
	*r = Request{
		Peer: in.peer, Deadline: in.conn.lastRead.Add(h.Budget), // only this task changes lastRead
		from: in, number: h.Call, op: wire.Op(h.Code), body: body, out: reusable(r.out),
	}
	if int(h.Code) < len(in.e.handlers) {
		r.handler = in.e.handlers[h.Code].Load()
	}
	switch {
	case r.handler == nil:
		r.reply(nil, errUnsupported)
	case r.handler.class == Inline:
		r.serve()
	default:
		in.e.gates[r.handler.class].enter(r.detach())
	}
}

// cancel notifies a running handler that its caller has gone, or undoes a recent reply.
func (in *inbound) cancel(number uint64) {
	if !in.interrupt(number) {
		in.e.undos.run(callID{in.peer, number}, in.e.env.Now())
	}
}

// interrupt cancels a request, and reports whether it was still running.
func (in *inbound) interrupt(number uint64) bool {
	var hook func()
	in.mu.Lock()
	r := in.running[number]
	if r != nil {
		r.cancelled = true
		hook, r.onCancel = r.onCancel, nil
	}
	in.mu.Unlock()
	if hook != nil {
		hook()
	}
	return r != nil
}

func (in *inbound) cancelAll() {
	in.mu.Lock()
	numbers := slices.Sorted(maps.Keys(in.running))
	in.mu.Unlock()
	for _, number := range numbers {
		in.interrupt(number)
	}
}
