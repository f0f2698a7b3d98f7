package rpc

import (
	"cmp"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"narad/cluster/transport/wire"
	"narad/env"
)

// DefaultBudget is the timeout of a call that does not set one.
const DefaultBudget = 5 * time.Second

// A call fails with its handler's [wire.Error], or with an error that wraps one of these.
var (
	// ErrNotSent means that no handler has seen the request, and none will.
	ErrNotSent = errors.New("the request was not delivered")
	// ErrUnknown means that a handler may have run, or may still run.
	ErrUnknown = errors.New("the outcome is unknown")
)

// Causes that accompany [ErrNotSent] and [ErrUnknown].
var (
	ErrTimeout   = errors.New("timed out waiting for a response")
	ErrCancelled = errors.New("the call was cancelled")
	ErrClosed    = errors.New("the node is stopping")
)

// Call describes a request to a peer.
type Call struct {
	Peer string
	Op   wire.Op
	Body wire.Message // may be nil; may be modified once the call has started
	// Budget is the timeout. It excludes the time that the call spends in or behind a transfer that
	// is making progress. 0 means DefaultBudget; if negative, the call is not sent.
	Budget time.Duration
	// PlusRoundTrip adds [Endpoint.RoundTrip] to a budget that is too short for a distant peer.
	PlusRoundTrip bool
	Bulk          bool // use the lane for large transfers
	// Late, if set, runs once if the caller abandons a request that was already sent. It receives
	// the reply, or an error if the session ends first. It blocks the session while it runs.
	Late func(Reply)
}

// Reply is the result of a call.
type Reply struct {
	body []byte
	err  error
	took time.Duration // see [Pending.TransferTime]
}

// Decode returns the call's error, or decodes the body into m unless m is nil.
func (r Reply) Decode(m wire.Message) error {
	if r.err != nil || m == nil {
		return r.err
	}
	if err := wire.Decode(r.body, m); err != nil {
		// Hide err's status, which would look like a rejection even though the handler has run.
		return fmt.Errorf("%w: unreadable reply: %v", ErrUnknown, err)
	}
	return nil
}

// Pending is an in-flight call. Only one task may wait for it, but any task may cancel it.
type Pending struct {
	link    *link
	op      wire.Op
	body    []byte
	late    func(Reply)
	started env.Instant
	budget  time.Duration
	waiter  env.Waiter

	// Writes to these fields are guarded by link.mu.
	number     uint64 // 0 until the request is sent
	reply      Reply  // valid once done is set
	done       atomic.Bool
	expiry     atomic.Int64 // see deadline
	extensible bool         // it can still be given the link's round trip (latency.go)
	asking     bool         // it has expired, and its ping has had no response (progress.go)
}

// deadline returns when the call times out, unless it is extended.
func (p *Pending) deadline() env.Instant { return env.Instant(p.expiry.Load()) }

func (p *Pending) setDeadline(at env.Instant) { p.expiry.Store(int64(at)) }

// Call sends a request, waits for the reply and decodes it into reply, which may be nil.
func (e *Endpoint) Call(c Call, reply wire.Message) error {
	p, _ := e.spare.Get().(*Pending)
	if p == nil {
		p = e.newPending()
	}
	e.start(p, c)
	err := p.Wait(reply)
	// A used waiter may hold a permit, so pooling would make a simulated run nondeterministic.
	if err == nil && e.env.Real() {
		p.reset()
		e.spare.Put(p)
	}
	return err
}

// reset prepares a finished call for reuse, keeping its request buffer.
func (p *Pending) reset() {
	p.number = 0
	p.reply = Reply{}
	p.late = nil
	p.body = reusable(p.body)
	p.done.Store(false)
}

// Start begins a call without blocking. A caller that needs no reply may drop the result.
func (e *Endpoint) Start(c Call) *Pending {
	p := e.newPending()
	e.start(p, c)
	return p
}

func (e *Endpoint) newPending() *Pending {
	p := &Pending{}
	p.waiter.Init(e.env)
	return p
}

// start encodes a call into p and hands it to its link.
func (e *Endpoint) start(p *Pending, c Call) {
	p.link = e.link(c.route())
	p.op, p.late = c.Op, c.Late
	p.body = wire.Append(p.body, c.Body)
	p.asking, p.extensible = false, c.PlusRoundTrip
	p.started = e.env.Now()
	p.budget = cmp.Or(c.Budget, DefaultBudget)
	p.setDeadline(p.started.Add(p.budget))

	if len(p.body) > wire.MaxBody {
		p.fail(ErrNotSent, wire.ErrTooLarge)
		return
	}
	p.link.submit(p)
}

// Wait waits for the call to finish and decodes the response into reply, which may be nil.
func (p *Pending) Wait(reply wire.Message) error {
	p.Await(env.Forever)
	err := p.reply.Decode(reply)
	e := p.link.e
	if p.number != 0 && isTimeout(err) {
		e.noteTimeout(p.link.peer, p.op)
	}
	if observe := e.observer.Load(); observe != nil {
		(*observe)(p.op, e.env.Now().Sub(p.started), err)
	}
	return err
}

// isTimeout reports whether a call, or its whole session, failed for lack of a response.
func isTimeout(err error) bool {
	return errors.Is(err, ErrTimeout) || errors.Is(err, errSilent) || errors.Is(err, errStalled)
}

// Await reports whether the call finishes by until. If it does, Wait returns immediately.
func (p *Pending) Await(until env.Instant) bool {
	for !p.done.Load() {
		deadline := p.deadline()
		if p.waiter.ParkUntil(min(until, deadline)) {
			continue
		}
		if until < deadline {
			break
		}
		p.link.expire(p) // ends the call, or extends its deadline
	}
	return p.done.Load()
}

// Cancel abandons the call and notifies the peer, without blocking. If the reply has already
// arrived, Cancel does nothing and Wait still returns it.
func (p *Pending) Cancel() {
	p.link.mu.Lock()
	defer p.link.mu.Unlock()
	p.link.giveUpLocked(p, ErrCancelled)
}

// end publishes the call's result and wakes its waiter.
func (p *Pending) end(r Reply) {
	p.reply = r
	p.done.Store(true)
	p.waiter.Unpark()
}

// fail ends the call with an error. outcome is ErrNotSent or ErrUnknown.
func (p *Pending) fail(outcome, cause error) { p.end(p.failure(outcome, cause)) }

func (p *Pending) failure(outcome, cause error) Reply {
	return Reply{err: fmt.Errorf("%v at node %s: %w: %w", p.op, p.link.peer, outcome, cause)}
}

// parseReply converts a reply frame to the call's result.
func (p *Pending) parseReply(status wire.Status, body []byte) Reply {
	switch status {
	case wire.OK:
		return Reply{body: body}
	case wire.NotRun:
		return p.failure(ErrNotSent, errors.New(string(body)))
	}
	return Reply{err: &wire.Error{Status: status, Text: string(body)}}
}

func (c Call) route() route {
	if c.Bulk {
		return route{c.Peer, bulkLane}
	}
	return route{c.Peer, callLane}
}
