package rpc

import (
	"time"

	"narad/cluster/transport/wire"
	"narad/env"
)

// With a short budget, every call to a distant peer would time out, and that peer would look as if
// it had nothing to say. When a call with [Call.PlusRoundTrip] reaches its deadline, its link
// measures the round trip with two pings, and later such calls get that much longer. It takes the
// lower of the two, because the first may have waited for a peer that was only stalled.
const (
	minRoundTrip = 100 * time.Millisecond // a shorter one is ignored; every budget has room for it
	maxRoundTrip = 3 * time.Second
)

// latency measures a session's round trip. link.mu guards it.
type latency struct {
	roundTrip time.Duration // 0 unless the last measurement found at least minRoundTrip

	ping  uint64 // the number of the ping in flight, or 0
	sent  env.Instant
	first time.Duration // the result of the first ping, or 0 if that is in flight
}

// RoundTrip returns the round trip to a distant peer. It is 0 for one that is near, and until a
// call with [Call.PlusRoundTrip] has run out of its budget.
func (e *Endpoint) RoundTrip(peer string) time.Duration {
	l := e.findLink(route{peer: peer})
	if l == nil {
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.latency.roundTrip
}

// measureLocked starts a measurement, unless one is in progress.
func (l *link) measureLocked() {
	if l.latency.ping == 0 {
		l.latency.first = 0
		l.pingLocked()
	}
}

func (l *link) pingLocked() {
	l.latency.ping, l.latency.sent = l.e.lastCall.Add(1), l.e.env.Now()
	l.conn.signal(wire.FramePing, l.latency.ping)
}

// measuredLocked handles the response to the ping in flight.
func (l *link) measuredLocked() {
	m := &l.latency
	took := l.e.env.Now().Sub(m.sent)
	switch {
	case took < minRoundTrip:
		*m = latency{}
	case m.first == 0:
		m.first = took
		l.pingLocked()
	default:
		*m = latency{roundTrip: min(m.first, took, maxRoundTrip)}
	}
}
