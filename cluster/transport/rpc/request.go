package rpc

import (
	"cmp"
	"errors"

	"narad/cluster/transport/wire"
	"narad/env"
)

// Handler serves a request. It returns the reply body, which may be nil, or an error. The caller
// receives the error's text, with the status of its [wire.Error] or else [wire.Failed].
type Handler func(r *Request) (wire.Message, error)

type handler struct {
	class Class
	run   Handler
}

// Request is a call from a peer. An [Inline] handler must not retain it or any decoded bytes.
type Request struct {
	Peer     string
	Deadline env.Instant // when the budget ends, counted from the request's arrival

	from    *inbound
	number  uint64
	op      wire.Op
	handler *handler
	body    []byte
	out     []byte // the body of the reply
	undo    func()
	rest    func() (wire.Message, error) // see Defer

	// Guarded by from.mu.
	cancelled bool
	replying  bool // the handler has returned, and its large reply awaits its turn
	onCancel  func()
}

// Decode decodes the request into m. Handlers should return its error unchanged.
func (r *Request) Decode(m wire.Message) error { return wire.Decode(r.body, m) }

// Cancelled reports whether the caller has given up, or its session has ended.
func (r *Request) Cancelled() bool {
	r.from.mu.Lock()
	defer r.from.mu.Unlock()
	return r.cancelled
}

// OnCancel sets a function to wake the handler when the request is cancelled. It runs immediately
// if that has already happened. It must not block, and may run just after the handler returns.
func (r *Request) OnCancel(fn func()) {
	r.from.mu.Lock()
	cancelled := r.cancelled
	if !cancelled {
		r.onCancel = fn
	}
	r.from.mu.Unlock()
	if cancelled {
		fn()
	}
}

// Undo sets a function that reverts the handler's effect. It runs at most once, after the handler,
// and only if the caller definitely does not get the reply: the reply cannot be sent, or a cancel
// arrives before it or within [UndoWindow] after it. fn blocks the session.
func (r *Request) Undo(fn func()) { r.undo = fn }

// Defer has the reply come from rest, which runs in a task of its own and takes no slot. It is for
// a handler that must wait before it may reply. The handler must return the results of Defer. If it
// is [Inline], rest must not use r.
func (r *Request) Defer(rest func() (wire.Message, error)) (wire.Message, error) {
	r.rest = rest
	return nil, nil
}

// serve runs the handler, and replies or arranges for the reply.
func (r *Request) serve() {
	m, err := r.handler.run(r)
	if r.rest == nil {
		r.reply(m, err)
		return
	}
	own := r
	if r == &r.from.inline {
		own = r.detach()
	}
	own.from.e.tasks.Go("rpc reply", func() { own.reply(own.rest()) })
}

// detach returns a running copy of the reader's request.
func (r *Request) detach() *Request {
	in, own := r.from, *r
	own.body, own.out = keep(r.body), nil // the reader reuses both buffers
	in.mu.Lock()
	defer in.mu.Unlock()
	in.running[own.number] = &own
	return &own
}

// reply sends the handler's result. If the caller certainly does not get it, reply runs the undo
// function.
func (r *Request) reply(m wire.Message, err error) {
	if err == nil {
		r.out = wire.Append(r.out, m)
	}

	// A large reply waits for its turn, unless it comes from the reader, which must not block.
	inline := r == &r.from.inline
	large := len(r.out) > readBuffer && !inline
	// No gate limits how many long polls complete at once, so their replies could fill the memory.
	c := r.from.conn
	shed := large && r.undo != nil && c.pending.Load() > maxPending
	if large && !shed {
		r.from.mu.Lock()
		r.replying = true
		r.from.mu.Unlock()
		c.awaitTurn(len(r.out))
		defer c.turn.Unlock()
	}

	var withheld error // why the caller gets an error in place of the result
	cancelled, last := r.retire()
	switch {
	case len(r.out) > wire.MaxBody:
		withheld = wire.ErrTooLarge
	case shed:
		withheld = wire.Errorf(wire.Unavailable, "too many large replies are queued at the peer")
	case cancelled && (r.undo != nil || large):
		withheld = wire.Errorf(wire.Undone, "%v", ErrCancelled)
	}
	if withheld != nil {
		err = withheld
	}

	sent := r.send(err, inline || last)
	lost := withheld != nil || !sent
	if lost && r.undo != nil {
		r.from.e.undos.run(callID{r.Peer, r.number}, 0) // time 0 is within any window
	}
	if last && !inline { // the reader flushes before its next read
		c.flush()
	}
}

// retire atomically moves a request from running to undoable, so that a cancel finds it in either
// state. last reports that no running request is left whose reply could share a write.
func (r *Request) retire() (cancelled, last bool) {
	in := r.from
	in.mu.Lock()
	defer in.mu.Unlock()
	delete(in.running, r.number)
	if r.undo != nil {
		in.e.undos.add(callID{r.Peer, r.number}, r.undo, in.e.env.Now())
	}
	return r.cancelled, len(in.running) == 0
}

// send queues the reply and reports whether the session accepted it.
func (r *Request) send(failure error, hold bool) bool {
	if failure != nil {
		r.out = append(r.out[:0], failure.Error()...)
		r.out = r.out[:min(len(r.out), wire.MaxBody)]
	}
	status := cmp.Or(wire.StatusOf(failure), wire.Failed)
	h := wire.Header{Kind: wire.FrameReply, Code: uint16(status), Call: r.number}
	err := r.from.conn.send(h, r.out, hold)
	if errors.Is(err, errStalled) {
		r.from.conn.close(err) // the caller must not wait for this reply
	}
	return err == nil
}
