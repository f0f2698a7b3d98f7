package engine

import (
	"sync/atomic"
	"time"

	"narad/env"
)

const (
	// minStall is the shortest gap between two rounds of the ledger timer that counts as a stall.
	minStall = 750 * time.Millisecond
	// stallAftermath is how long the process may need to read the acks that arrived during a stall.
	stallAftermath = 500 * time.Millisecond
)

// stallDetector notices that the whole process was not running, as under SIGSTOP, a paused virtual
// machine or heavy swapping. Consumers cannot ack during that time, so they are not to blame for
// the leases that expire (RTY-08).
type stallDetector struct {
	due         atomic.Int64 // the instant from which a missing beat means a stall; 0 if stopped
	recentUntil atomic.Int64 // the end of the last stall's aftermath; 0 if there was none
}

// beat records that the process is running. Its caller must be a timer that does no I/O, or a slow
// disk would count as a stall.
func (d *stallDetector) beat(now env.Instant) {
	if d.isOverdue(now) {
		d.recentUntil.Store(int64(now.Add(stallAftermath)))
	}
	d.due.Store(int64(now.Add(minStall)))
}

func (d *stallDetector) stop() { d.due.Store(0) }

func (d *stallDetector) isOverdue(now env.Instant) bool {
	due := d.due.Load()
	return due != 0 && int64(now) >= due
}

// isRecent reports whether a stall has just ended, even if the timer has not run since.
func (d *stallDetector) isRecent(now env.Instant) bool {
	until := d.recentUntil.Load()
	inAftermath := until != 0 && int64(now) < until // instants are negative under synctest
	return inAftermath || d.isOverdue(now)
}
