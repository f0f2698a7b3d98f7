package ledger

import (
	"time"

	"narad/env"
)

// returned reports whether a consumer has failed the message or put it off. A delay of the
// producer's ends one millisecond after the arrival.
func (e Entry) returned() bool { return e.Failures > 0 || e.DueMs > e.ArrivedMs+1 }

// OldestReturned finds the message that has been open for longest, among those in memory that a
// consumer has failed or put off. Its age counts from when it was first due. It takes linear time.
func (l *Ledger) OldestReturned(now env.Instant) (offset int64, age time.Duration, found bool) {
	var arrivedMs int64
	for _, e := range l.open { // order-free: a minimum
		e.ArrivedMs = max(e.ArrivedMs, -e.ArrivedMs) // see Entry
		older := !found || e.ArrivedMs < arrivedMs || e.ArrivedMs == arrivedMs && e.Offset < offset
		if older && e.returned() && e.Dying == 0 {
			offset, arrivedMs, found = e.Offset, e.ArrivedMs, true
		}
	}
	if !found {
		return 0, 0, false
	}
	return offset, time.Duration(max(l.clockAt(now)-arrivedMs, 0)) * time.Millisecond, true
}
