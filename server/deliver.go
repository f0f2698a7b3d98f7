package server

import (
	"net/http"
	"time"

	"narad/internal/broker"
	"narad/server/internal/plainhttp"
)

// A write succeeds as soon as the kernel has the bytes, even if the client has closed its
// connection. This file finds out what became of a response that carries leases.

const (
	// sentAtOnce is the size up to which a response is taken to leave with its write. It is about
	// TCP's initial window.
	sentAtOnce = 14 << 10
	// minProbe and maxProbe bound the time between two looks at a connection's send queue.
	minProbe, maxProbe = 200 * time.Microsecond, 50 * time.Millisecond
)

// deliverJSON sends a response that carries leases. If they are those of a tracked topic, a wrong
// broker.Sent would cost a failure, which is worth more system calls.
func (x *exchange) deliverJSON(body []byte, tracked bool) broker.SendResult {
	if x.disconnected() {
		x.clientLeft(http.StatusNoContent)
		return broker.Lost
	}
	hungUp := (tracked || x.mayHaveHungUp()) && x.peer().HungUp
	if x.json(http.StatusOK, body) != nil || x.flush() != nil {
		return broker.Lost
	}
	switch {
	case hungUp:
		// A client that has half-closed acknowledges the response, and one that has closed resets
		// the connection. A proxy may acknowledge for a client that is gone, so it is no proof.
		if x.awaitSendQueue(func(p plainhttp.Peer) int { return p.Unacked }) == broker.Lost {
			return broker.Lost
		}
		return broker.InDoubt
	case tracked && len(body) > sentAtOnce:
		// A reset with bytes that are merely unacknowledged may come from a client that read them.
		return x.awaitSendQueue(func(p plainhttp.Peer) int { return p.Unsent })
	}
	return broker.Sent
}

// flush writes out whatever net/http has buffered, and returns an error if it cannot be sent.
func (x *exchange) flush() error {
	if f, ok := x.ResponseWriter.(interface{ FlushError() error }); ok {
		return f.FlushError()
	}
	return nil
}

// mayHaveHungUp is false if the event loop has seen no hang-up. It makes no system call.
func (x *exchange) mayHaveHungUp() bool {
	a, onLoop := x.ResponseWriter.(*plainhttp.Response)
	return !onLoop || a.SawHangUp()
}

func (x *exchange) peer() plainhttp.Peer {
	if x.conn == nil {
		return plainhttp.Peer{}
	}
	return plainhttp.PeerOf(x.conn.Conn)
}

// awaitSendQueue waits until no bytes of the response are left, or the connection is reset. It
// polls, because no event reports the former.
func (x *exchange) awaitSendQueue(left func(plainhttp.Peer) int) broker.SendResult {
	for began := time.Now(); ; {
		peer, waited := x.peer(), time.Since(began)
		switch {
		case left(peer) == 0:
			return broker.Sent
		case peer.Reset:
			return broker.Lost
		case waited > x.s.opts.WriteTimeout, x.call.Eviction() != nil, x.s.broker.Stopping():
			return broker.InDoubt // the kernel goes on sending
		}
		x.Detach()
		time.Sleep(min(max(waited/8, minProbe), maxProbe))
	}
}
