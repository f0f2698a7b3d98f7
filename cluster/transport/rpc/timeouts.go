package rpc

import (
	"time"

	"narad/cluster/transport/wire"
	"narad/env"
)

// A peer is reported once minTimeouts calls to it have timed out, with less than timeoutMemory
// between them, and then at most once in that period. Calls that succeed meanwhile do not count in
// its favour, because a link may carry small calls and fail all large ones.
const (
	minTimeouts   = 3
	timeoutMemory = time.Minute
)

// PeerTimingOut reports a peer whose calls keep timing out.
type PeerTimingOut struct {
	Peer  string
	Calls int     // that have timed out since the last report
	Op    wire.Op // of the last one
}

// timeouts counts the recent timeouts of calls to one peer.
type timeouts struct {
	calls    int // not reported yet
	lastAt   env.Instant
	reportAt env.Instant // the earliest time for the next report
}

// noteTimeout counts a call that has timed out, and reports its peer if that is due.
func (e *Endpoint) noteTimeout(peer string, op wire.Op) {
	now := e.env.Now()
	e.mu.Lock()
	t, known := e.timeouts[peer]
	if !known || now.Sub(t.lastAt) >= timeoutMemory {
		t = timeouts{reportAt: now}
	}
	t.calls++
	t.lastAt = now
	report := PeerTimingOut{peer, t.calls, op}
	due := t.calls >= minTimeouts && now >= t.reportAt
	if due {
		t.calls = 0
		t.reportAt = now.Add(timeoutMemory)
	}
	e.timeouts[peer] = t
	e.mu.Unlock()
	if due && e.timingOut != nil {
		e.timingOut(report)
	}
}
