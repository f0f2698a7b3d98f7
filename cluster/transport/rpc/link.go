package rpc

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"narad/cluster/transport/wire"
	"narad/env"
)

const (
	dialTimeout = 2 * time.Second
	// Backoff after a failed dial. A new call shortens the wait.
	minBackoff = 25 * time.Millisecond
	maxBackoff = 2 * time.Second
)

var errNoAddress = errors.New("the node has no known address")

// link carries this node's calls to one peer on one lane. Its task dials and then reads replies.
// Callers never dial, so one caller's timeout cannot abort a dial that others need.
type link struct {
	e *Endpoint
	route
	wake   *env.Waiter
	breaks atomic.Uint64 // see Endpoint.Breaks

	mu      sync.Mutex // guards the fields below; taken before conn.mu
	stopped bool
	conn    *conn               // nil between sessions
	queued  []*Pending          // waiting for a session
	sent    map[uint64]*Pending // awaiting a reply, including abandoned calls
	orphans []uint64            // calls that lost their session; the next one carries their cancels
	failure error               // of the last dial
	retryAt env.Instant         // until then, calls fail immediately with failure
	latency latency             // of conn
}

// submit sends or queues a call. A sole call is written by its own task, whereas concurrent calls
// go through the writer so that they can share a write.
func (l *link) submit(p *Pending) {
	l.mu.Lock()
	c := l.conn
	sole := c != nil && len(l.sent) == 0
	switch {
	case l.stopped:
		p.fail(ErrNotSent, ErrClosed)
	case c != nil:
		l.sendLocked(p, p.started, sole)
	case l.failure != nil && p.started < l.retryAt:
		p.fail(ErrNotSent, l.failure)
	default:
		l.queued = append(l.queued, p)
		l.wake.Unpark()
	}
	l.mu.Unlock()
	if sole {
		c.flush()
	}
}

// sendLocked numbers a call and queues its request on the current session. See conn.send for hold.
func (l *link) sendLocked(p *Pending, now env.Instant, hold bool) {
	if p.deadline() <= now {
		p.fail(ErrNotSent, ErrTimeout)
		return
	}
	h := wire.Header{
		Kind: wire.FrameRequest, Code: uint16(p.op),
		Call: l.e.lastCall.Add(1), Budget: p.deadline().Sub(now),
	}
	if err := l.conn.send(h, p.body, hold); err != nil {
		p.fail(ErrNotSent, err)
		return
	}
	p.number = h.Call
	l.sent[h.Call] = p
	if len(l.sent) == 1 {
		l.conn.expect(now)
	}
}

// giveUpLocked abandons a call without affecting the session.
func (l *link) giveUpLocked(p *Pending, cause error) {
	switch {
	case p.done.Load():
	case p.number == 0:
		l.queued = slices.DeleteFunc(l.queued, func(q *Pending) bool { return q == p })
		p.fail(ErrNotSent, cause)
	default:
		l.conn.signal(wire.FrameCancel, p.number)
		p.fail(ErrUnknown, cause)
	}
}

func (l *link) unreachable() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.failure != nil
}

// retry makes the link dial immediately, because the peer has shown that it is back.
func (l *link) retry() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.conn == nil {
		l.retryAt = 0
		l.wake.Unpark()
	}
}

func (l *link) stop() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopped = true
	l.failQueuedLocked(ErrClosed)
	l.wake.Unpark()
}

func (l *link) isStopped() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.stopped
}

func (l *link) failQueuedLocked(cause error) {
	for _, p := range l.queued {
		p.fail(ErrNotSent, cause)
	}
	l.queued = nil
}

// run keeps the link connected, so that watchers learn of a peer's return without a call.
func (l *link) run() {
	backoff := minBackoff
	l.wake.Park() // until the first call
	for !l.isStopped() {
		began := l.e.env.Now()
		s, err := l.dial(began.Add(dialTimeout))
		if err == nil {
			l.use(s)
		} else {
			l.dialFailed(err, began)
		}
		now := l.e.env.Now()
		if now.Sub(began) >= maxBackoff { // the session lasted, or the dial itself was a long wait
			backoff = minBackoff
		}
		if l.lane == bulkLane || errors.Is(err, errNoAddress) {
			l.wake.Park() // redial only when a call needs it
		} else {
			l.wake.ParkUntil(now.Add(backoff))
		}
		backoff = min(2*backoff, maxBackoff)
	}
}

func (l *link) dial(until env.Instant) (env.Session, error) {
	addr := l.e.addr(l.peer)
	if addr == "" {
		return nil, errNoAddress
	}
	return l.e.net.Dial(l.peer, addr, until)
}

// dialFailed fails the queued calls, and decides for how long new ones fail without a dial.
func (l *link) dialFailed(err error, began env.Instant) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.e.env.Now()
	l.failure = err
	l.retryAt = now.Add(minBackoff)
	if now.Sub(began) >= dialTimeout && l.lane != bulkLane {
		l.retryAt = env.Forever // the peer is unresponsive, so a call would only time out
	}
	l.failQueuedLocked(err)
}

// use carries calls over a session until it ends.
func (l *link) use(s env.Session) {
	timeout := ioTimeout
	if l.lane == postLane {
		timeout = postTimeout
	}
	c := l.e.open(s, true, timeout)
	l.attach(c)
	l.e.announce(l.route, Change{Up: true})
	for {
		h, body, err := c.read()
		if err != nil {
			l.detach(err)
			break
		}
		switch h.Kind {
		case wire.FrameReply:
			l.replied(h, keep(body))
		case wire.FramePong:
			l.ponged(h)
		}
	}
	l.e.announce(l.route, Change{})
}

// attach makes c the link's session. It sends the hello, then the cancels that the last session
// could not, then the queued calls.
func (l *link) attach(c *conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conn = c
	l.failure = nil
	l.sent = map[uint64]*Pending{}

	if l.lane == postLane {
		c.expect(l.e.env.Now()) // no reply would ever show that the peer is gone, so keep pinging
	}
	hello := wire.Header{Kind: wire.FrameHello, Code: uint16(l.lane)}
	_ = c.send(hello, nil, false) // the reader sees any failure
	for _, number := range l.orphans {
		c.signal(wire.FrameCancel, number)
	}
	for _, p := range l.queued {
		l.sendLocked(p, l.e.env.Now(), false)
	}
	l.orphans, l.queued = nil, nil
}

// replied passes a reply to its caller, or to [Call.Late] if the caller has given up.
func (l *link) replied(h wire.Header, body []byte) {
	l.mu.Lock()
	p := l.sent[h.Call]
	if p == nil {
		l.mu.Unlock()
		return
	}
	delete(l.sent, h.Call)
	if len(l.sent) == 0 {
		l.conn.expect(env.Forever)
	}
	reply := p.parseReply(wire.Status(h.Code), body)
	reply.took = l.conn.inflow.took
	givenUp := p.done.Load()
	if !givenUp {
		p.end(reply)
	}
	l.mu.Unlock()
	if givenUp && p.late != nil {
		p.late(reply)
	}
}

// sentNumbersLocked returns the keys of l.sent in order, which keeps a simulation deterministic.
func (l *link) sentNumbersLocked() []uint64 { return slices.Sorted(maps.Keys(l.sent)) }

// detach fails the calls of a session that has ended.
func (l *link) detach(cause error) {
	var late []*Pending
	l.mu.Lock()
	l.orphans = l.sentNumbersLocked()
	for _, number := range l.orphans {
		if p := l.sent[number]; !p.done.Load() {
			p.fail(ErrUnknown, cause)
		} else if p.late != nil {
			late = append(late, p)
		}
	}
	l.conn, l.sent = nil, nil
	l.latency = latency{}
	l.breaks.Add(1)
	l.mu.Unlock()
	for _, p := range late {
		p.late(p.failure(ErrUnknown, cause))
	}
}
