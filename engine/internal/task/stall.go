package task

import (
	"sync/atomic"
	"time"

	"narad/env"
)

const (
	// MinStall is the shortest gap between two rounds of the ledger timer that counts as a stall.
	MinStall = 750 * time.Millisecond
	// StallAftermath is how long the process may need to read the acks that arrived during a stall.
	StallAftermath = 500 * time.Millisecond
)

// StallDetector notices that the whole process was not running, as under SIGSTOP, a paused virtual
// machine or heavy swapping. Consumers cannot ack during that time, so they are not to blame for
// the leases that expire (RTY-08).
type StallDetector struct {
	due         atomic.Int64 // the instant from which a missing beat means a stall; 0 if there is none
	recentUntil atomic.Int64 // the end of the last stall's aftermath; 0 if there was none
}

// Beat records that the process is running. Its caller must be a timer that does no I/O, or a slow
// disk would count as a stall.
func (d *StallDetector) Beat(now env.Instant) {
	if d.isOverdue(now) {
		d.recentUntil.Store(int64(now.Add(StallAftermath)))
	}
	d.due.Store(int64(now.Add(MinStall)))
}

// Suspend announces that the next beat may come as late as until, which may be env.Forever. A stall
// that ends before then goes unnoticed.
func (d *StallDetector) Suspend(until env.Instant) {
	if until == env.Forever {
		d.due.Store(0)
	} else {
		d.due.Store(int64(until.Add(MinStall)))
	}
}

func (d *StallDetector) isOverdue(now env.Instant) bool {
	due := d.due.Load()
	return due != 0 && int64(now) >= due
}

// IsRecent reports whether a stall has just ended, even if the timer has not run since.
func (d *StallDetector) IsRecent(now env.Instant) bool {
	until := d.recentUntil.Load()
	inAftermath := until != 0 && int64(now) < until // instants are negative under synctest
	return inAftermath || d.isOverdue(now)
}
