package httpfront

import (
	"time"

	"narad/server/broker"
	"narad/server/internal/plainhttp"
)

// A write succeeds as soon as the kernel has the bytes, even if the client has closed its
// connection. This file finds out what became of a response that carries leases.

const (
	// sentAtOnce is the largest response that is assumed to have been transmitted when its write
	// returns. It is about TCP's initial window.
	sentAtOnce = 14 << 10
	// minProbe and maxProbe bound the interval at which a connection's send queue is polled.
	minProbe = 200 * time.Microsecond
	maxProbe = 50 * time.Millisecond
)

// Deliver calls write to send a response of size bytes that carries leases. In a tracked topic,
// wrongly reporting broker.Sent would count as a failed delivery once the lease expires, so extra
// system calls are spent on finding out.
func (x *Exchange) Deliver(size int, tracked bool, write func() error) broker.SendResult {
	askKernel := tracked || x.mayHaveHungUp()
	hungUp := askKernel && x.peer().HungUp

	if err := write(); err != nil {
		return broker.Lost
	}
	if err := x.flush(); err != nil {
		return broker.Lost
	}

	switch {
	case hungUp:
		// A client that has half-closed acknowledges the response, and one that has closed resets
		// the connection. A proxy may acknowledge for a client that is gone, so it is no proof.
		if x.awaitSendQueue(func(p plainhttp.Peer) int { return p.Unacked }) == broker.Lost {
			return broker.Lost
		}
		return broker.HungUp
	case tracked && size > sentAtOnce:
		// A reset with bytes that are merely unacknowledged may come from a client that read them.
		return x.awaitSendQueue(func(p plainhttp.Peer) int { return p.Unsent })
	}
	return broker.Sent
}

// flush writes out whatever net/http has buffered, and returns an error if it cannot be sent.
func (x *Exchange) flush() error {
	if f, ok := x.w.(interface{ FlushError() error }); ok {
		return f.FlushError()
	}
	return nil
}

// mayHaveHungUp is false if the event loop has seen no hang-up. It makes no system call.
func (x *Exchange) mayHaveHungUp() bool {
	a, onLoop := x.w.(*plainhttp.Response)
	return !onLoop || a.SawHangUp()
}

// peer asks the kernel for the state of the connection.
func (x *Exchange) peer() plainhttp.Peer {
	if x.conn == nil {
		return plainhttp.Peer{}
	}
	return plainhttp.PeerOf(x.conn.Conn)
}

// awaitSendQueue waits until left reports 0 bytes, or the connection is reset. It polls, because no
// event reports an empty send queue. The interval grows with the time already waited.
func (x *Exchange) awaitSendQueue(left func(plainhttp.Peer) int) broker.SendResult {
	e := x.broker.Env()
	began := e.Now()
	for {
		peer := x.peer()
		waited := e.Now().Sub(began)
		switch {
		case left(peer) == 0:
			return broker.Sent
		case peer.Reset:
			return broker.Lost
		case waited > x.opts.WriteTimeout, x.call.Eviction() != nil, x.broker.Stopping():
			return broker.InDoubt // the kernel goes on sending
		}
		x.Detach()
		e.Sleep(min(max(waited/8, minProbe), maxProbe))
	}
}
