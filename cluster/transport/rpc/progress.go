package rpc

import (
	"time"

	"narad/cluster/transport/wire"
	"narad/env"
)

// A budget limits how long a peer takes over a call, not how long the link takes to carry it. On a
// narrow link a call may spend longer than its budget in a large frame, its own or one ahead of it.
// Giving up then would waste the transfer, and the retry would fare no better.
//
// A call whose session has carried a transfer since it started therefore does not time out at once.
// It sends a ping with its number, which queues behind its request, and the pong queues behind any
// reply:
//
//	the reply arrives          the call succeeds
//	the pong grants more time  the request arrived late, or its reply awaits its turn
//	the pong grants none       the call times out: the peer has had its whole budget
//	the transfer stops         the call times out
const (
	// A session carries a transfer while it delivers a frame of transferBytes, or as much in
	// smaller frames within transferGap. A transfer has stopped once it is idle for transferGap.
	transferBytes = 64 << 10
	transferGap   = time.Second
	// reportEvery is how often the receiver of a transfer reports it. The sender cannot tell
	// otherwise, because its writes only fill buffers.
	reportEvery = 100 * time.Millisecond
)

// inflow detects transfers in the bytes that a session receives. Only its reader uses it.
type inflow struct {
	large    bool          // the reader is in a frame of at least transferBytes
	took     time.Duration // to read the body of the last frame, if it was large
	since    env.Instant   // the start of the current period of transferGap
	bytes    int           // received since then
	reportAt env.Instant   // the earliest time for the next progress report
}

// add counts n received bytes, and reports whether they are part of a transfer.
func (f *inflow) add(n int, now env.Instant) bool {
	if now.Sub(f.since) > transferGap {
		f.since, f.bytes = now, 0
	}
	f.bytes += n
	return n > 0 && (f.large || f.bytes >= transferBytes)
}

// noteInflow records that n bytes have arrived.
func (c *conn) noteInflow(n int, now env.Instant) {
	if c.inflow.add(n, now) {
		c.noteTransfer(now)
	}
}

// noteTransfer records that a transfer is arriving, and reports that to its sender.
func (c *conn) noteTransfer(now env.Instant) {
	c.movedAt.Store(int64(now))
	if now >= c.inflow.reportAt {
		c.inflow.reportAt = now.Add(reportEvery)
		_ = c.send(wire.Header{Kind: wire.FramePong, Code: wire.PongProgress}, nil, false)
	}
}

// notePong records that the peer is reading.
func (c *conn) notePong(h wire.Header) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastPong = c.lastRead
	if h.Code == wire.PongProgress {
		c.movedAt.Store(int64(c.lastRead))
	}
}

// Receiving reports whether the call's reply is large and has begun to arrive. Abandoning the call
// would not stop that transfer.
func (p *Pending) Receiving() bool {
	l := p.link
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.conn != nil && p.number != 0 && l.conn.receiving.Load() == p.number
}

// TransferTime returns how long the reply took from its first byte to its last, or 0 if it was
// small. The call must have finished.
func (p *Pending) TransferTime() time.Duration { return p.reply.took }

// expire handles a call that has reached its deadline: it extends the call or abandons it.
func (l *link) expire(p *Pending) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.e.env.Now()
	if p.done.Load() || now < p.deadline() {
		return
	}
	if p.number == 0 {
		l.giveUpLocked(p, ErrTimeout)
		return
	}
	if p.extensible {
		p.extensible = false
		l.measureLocked()
		if l.latency.roundTrip > 0 {
			p.setDeadline(now.Add(l.latency.roundTrip))
			return
		}
	}
	movedAt := env.Instant(l.conn.movedAt.Load())
	until := movedAt.Add(transferGap)
	if len(p.body) >= transferBytes {
		until = max(until, movedAt.Add(p.budget)) // the transfer may have been this request
	}
	transferring := movedAt > p.started && until > now
	if !transferring {
		l.giveUpLocked(p, ErrTimeout)
		return
	}
	p.setDeadline(until)
	if !p.asking {
		err := l.conn.send(wire.Header{Kind: wire.FramePing, Call: p.number}, nil, false)
		p.asking = err == nil
	}
}

// ponged handles the peer's response to the ping of an expired call.
func (l *link) ponged(h wire.Header) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h.Code != wire.PongAnswer {
		return
	}
	if h.Call != 0 && h.Call == l.latency.ping {
		l.measuredLocked()
	}
	l.grantLocked(l.sent[h.Call], h.Budget)
}

// grantLocked gives a call, which may be nil, more time if it has asked for that.
func (l *link) grantLocked(p *Pending, more time.Duration) {
	switch {
	case p == nil || !p.asking:
	case more <= 0:
		l.giveUpLocked(p, ErrTimeout)
	default:
		p.asking = false
		p.setDeadline(l.e.env.Now().Add(min(more, max(p.budget, transferGap))))
		p.waiter.Unpark()
	}
}

// pong responds to a ping with the time that its call has left.
func (in *inbound) pong(number uint64) {
	h := wire.Header{Kind: wire.FramePong, Code: wire.PongAnswer, Call: number}
	in.mu.Lock()
	switch r := in.running[number]; {
	case r == nil: // any reply is already ahead of this pong
	case r.replying:
		h.Budget = transferGap
	default:
		h.Budget = max(r.Deadline.Sub(in.e.env.Now()), 0)
	}
	in.mu.Unlock()
	_ = in.conn.send(h, nil, false) // the reader sees any failure
}
