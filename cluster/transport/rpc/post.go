package rpc

import "narad/cluster/transport/wire"

// Post queues a one-way message for the peer's [Inline] handler of op, which decodes body as a
// request. It never blocks and does not retain body. The message may wait for [Endpoint.Flush].
//
// Posts to one peer arrive at most once and in order, but any of them may be lost. Post returns
// false if this one certainly is: it is too large, the peer is not reading, or there is no session
// yet. The first post to a peer starts to open one.
//
// Releases without posts would mistake their session for the one that carries calls, so post only
// to peers that are known to have them.
func (e *Endpoint) Post(peer string, op wire.Op, body []byte) bool {
	l := e.link(route{peer, postLane})
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.conn == nil {
		if e.env.Now() >= l.retryAt {
			l.wake.Unpark()
		}
		return false
	}
	h := wire.Header{Kind: wire.FramePost, Code: uint16(op)}
	return len(body) <= wire.MaxBody && l.conn.send(h, body, true) == nil
}

// Breaks returns a count that rises when posts to or from a peer may have been lost: this node's
// session for them has ended, or the peer has opened a new one.
func (e *Endpoint) Breaks(peer string) uint64 {
	if l := e.findLink(route{peer, postLane}); l != nil {
		return l.breaks.Load()
	}
	return 0
}

// Flush writes the posts that are queued for a peer, without waiting for the network. It is
// separate from Post so that a caller can order its posts under a lock and write them outside it.
func (e *Endpoint) Flush(peer string) {
	l := e.findLink(route{peer, postLane})
	if l == nil {
		return
	}
	l.mu.Lock()
	c := l.conn
	l.mu.Unlock()
	if c != nil {
		c.flush()
	}
}

// post runs the handler of a one-way message. There is nobody to tell of a result or an error.
func (in *inbound) post(h wire.Header, body []byte) {
	if int(h.Code) >= len(in.e.handlers) {
		return
	}
	if to := in.e.handlers[h.Code].Load(); to != nil && to.class == Inline {
		in.inline = Request{Peer: in.peer, from: in, op: wire.Op(h.Code), body: body}
		_, _ = to.run(&in.inline)
	}
}
