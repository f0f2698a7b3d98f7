package ledger

import (
	"time"

	"narad/env"
)

// Most ledgers only wait: for a delay, a backoff or a key's rate, or for a consumer. This file lets
// the caller leave such a ledger alone until it has work again.

// QuietUntil returns the time until which the ledger needs no refill, spill or forwarding, and
// nothing in it becomes due, unless the caller changes it or hw, the log's high watermark. The
// result is env.Forever if no such time comes, and is not in the future if there is work now.
func (l *Ledger) QuietUntil(hw int64) env.Instant {
	if l.hasWork(hw) {
		return l.now
	}
	until := l.nextDue()
	for _, r := range l.runs {
		if r.LastMs > l.nowMs { // the counts change while it falls due, even if nothing loads it
			until = min(until, l.instantOf(r.NextMs))
		}
	}
	return until
}

func (l *Ledger) hasWork(hw int64) bool {
	_, needsRefill := l.NextRefill(hw, true)
	awaitsShare := l.AtLimit(hw) == LimitLines
	hasDemand := l.traffic > 0 // until calls to Demand have worn it off
	return needsRefill || awaitsShare || hasDemand || l.spill != nil || l.NeedsSpill() || len(l.dying) > 0
}

// nextDue returns the first time at which Advance may make an entry in memory available.
func (l *Ledger) nextDue() env.Instant {
	at := env.Forever
	if len(l.delayed) > 0 {
		at = l.instantOf(l.delayed[0].dueMs)
	}
	if alarms := l.lines.alarms; len(alarms) > 0 {
		at = min(at, alarms[0].Key)
	}
	return at
}

// instantOf converts a time on the ledger's clock to a monotonic one. A time in the past counts as
// now, and one that is over a year away as a year, so that the result cannot overflow.
func (l *Ledger) instantOf(ms int64) env.Instant {
	const yearMs = 365 * 24 * 3600 * 1000
	ms = min(max(ms, l.nowMs), l.nowMs+yearMs)
	return l.opened.Add(time.Duration(ms-l.openedMs) * time.Millisecond)
}

// CatchUp is Advance for a caller that only reads the ledger, and could not act on a message that
// became due. It stops the clock short of that.
func (l *Ledger) CatchUp(now env.Instant) {
	if now = min(now, l.nextDue()-1); now > l.now {
		l.Advance(now)
	}
}
