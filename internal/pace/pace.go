// Package pace implements the token bucket behind every rate limit. It reads no clock and never
// waits, so simulated code can use it.
//
// A bucket is stored as the time at which it was empty, or would have been if it had no brim. That
// time does not depend on the rate, so a new rate applies at once. A [Pacer] is used in one of two
// ways. With a [Limit] it hands out equal tokens, as for the rates of topics and keys (LIM-02).
// With [Pacer.Charge] it saves up nothing and runs into debt, which suits costs that vary.
package pace

import (
	"math"
	"time"

	"narad/env"
)

// Limit is a rate. The zero value allows everything.
type Limit struct {
	Interval time.Duration // between two tokens
	Burst    time.Duration // bounds the idle time that a bucket saves up, besides one token
}

// jitterMargin is the part of a burst that a bucket does not save up. A full bucket would otherwise
// reach a rate's bound exactly, and whoever counts the jobs would see one too many whenever the
// first took a little longer to arrive than the last.
const jitterMargin = 25 * time.Millisecond

// capacity returns the most time that a bucket saves up.
func (l Limit) capacity() time.Duration { return l.Interval + max(l.Burst-jitterMargin, 0) }

// IsSet reports whether l limits anything.
func (l Limit) IsSet() bool { return l.Interval > 0 }

// Pacer is a token bucket on the monotonic clock. It is comparable, and a copy is a snapshot.
type Pacer struct{ emptyAt env.Instant }

// Empty returns a pacer that has no token at now.
func Empty(now env.Instant) Pacer { return Pacer{now} }

// NextAt returns the time from which the pacer has a token.
func (p Pacer) NextAt(l Limit) env.Instant { return p.emptyAt.Add(l.Interval) }

// FullAt returns the time from which the pacer saves up no more.
func (p Pacer) FullAt(l Limit) env.Instant { return p.emptyAt.Add(l.capacity()) }

// GainsAt returns the first time after now at which the pacer has more tokens than at now, or
// env.Forever if it can hold no more.
func (p Pacer) GainsAt(l Limit, now env.Instant) env.Instant {
	needed := time.Duration(p.Tokens(l, now)+1) * l.Interval
	if needed > l.Interval+l.Burst {
		return env.Forever
	}
	return p.emptyAt.Add(needed)
}

// Tokens returns how many calls to Take the limit allows at now.
func (p Pacer) Tokens(l Limit, now env.Instant) int {
	if !l.IsSet() {
		return math.MaxInt
	}
	return int(max(p.saved(l, now), 0) / l.Interval)
}

// Take removes a token, which the pacer must have. Calls need not be in the order of their times.
func (p *Pacer) Take(l Limit, now env.Instant) {
	if l.IsSet() {
		p.emptyAt = now.Add(l.Interval - p.saved(l, now))
	}
}

// Charge adds to the pacer's debt. cost is the time that an operation takes at the limited rate.
func (p *Pacer) Charge(now env.Instant, cost time.Duration) {
	p.emptyAt = max(p.emptyAt, now).Add(cost)
}

// Refund takes back a charge.
func (p *Pacer) Refund(cost time.Duration) { p.emptyAt = p.emptyAt.Add(-cost) }

// Debt returns how long from now the charges so far take to pay off. The zero pacer has no debt
// from instant 0 on.
func (p Pacer) Debt(now env.Instant) time.Duration { return max(p.emptyAt.Sub(now), 0) }

func (p Pacer) saved(l Limit, now env.Instant) time.Duration {
	return min(now.Sub(p.emptyAt), l.capacity())
}
