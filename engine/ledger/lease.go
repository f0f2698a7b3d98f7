package ledger

import (
	"cmp"
	"math"
	"time"

	"narad/env"
	"narad/inflight"
	"narad/internal/invariant"
)

// This file follows an entry from its delivery until it is settled, due again or dying.

// Take removes the due entry with the earliest due time from its queue, and returns its offset. The
// entry then counts as leased. A fair ledger chooses among the entries of the key whose turn it is.
func (l *Ledger) Take() (offset int64, ok bool) { return l.scheduler.take() }

// Next returns the entry whose offset Take would return.
func (l *Ledger) Next() (e Entry, ok bool) { return l.scheduler.next() }

// Overdue returns how long the Next entry has been due, or 0 if there is none. In a fair ledger it
// returns how long that entry's key has waited for its turn.
func (l *Ledger) Overdue() time.Duration { return l.scheduler.overdue() }

func (l *Ledger) overdueMs(e Entry) int64 { return l.nowMs - max(e.DueMs, e.ArrivedMs) }

// Available returns how many calls to Take would succeed without a refill. If the keys of a fair
// topic have limits, it may stop counting at a few hundred.
func (l *Ledger) Available() int64 { return l.scheduler.available() }

// Weight returns how many leases the ledger grants before every eligible key has had a turn. That
// is 1 unless it is fair.
func (l *Ledger) Weight() int { return l.scheduler.weight() }

// minIsolatingLimit is the lowest Policy.MaxDeliveries at which a last delivery is isolated; see
// [Ledger.Delivery]. Isolation can give a message an extra delivery, and a topic that allows only
// one prefers a dead letter to a job that runs twice.
const minIsolatingLimit = 2

// MayIsolate reports whether the delivery with the given number is a last delivery that can be
// isolated. It is isolated only if [Entry.Expired] is set too.
func MayIsolate(count, maxDeliveries int) bool {
	return maxDeliveries >= minIsolatingLimit && count >= maxDeliveries
}

// Delivery returns the number of the delivery that a leased offset is about to have, counted from
// 1, and whether the delivery is isolated, which means that it must be alone in its response.
//
// A message that crashes its worker also makes the leases of the worker's other messages expire. If
// they were always delivered together, all of them would end in the dead-letter topic. So the last
// delivery of a message is isolated if one of its earlier leases has expired.
func (l *Ledger) Delivery(offset int64) (count int, isolated bool) {
	e := l.open[offset]
	count = int(e.Failures) + 1
	return count, MayIsolate(count, int(l.policy.MaxDeliveries)) && e.Expired
}

// SetVisibility records the length of an offset's lease.
func (l *Ledger) SetVisibility(offset int64, visibility time.Duration) {
	e := l.open[offset]
	e.visibility = visibility
	l.open[offset] = e
}

// Offer records that a lease is on its way to a consumer. remote says whether the consumer is in
// another process.
func (l *Ledger) Offer(offset int64, remote bool) {
	if e := l.open[offset]; !e.adopted {
		e.offered, e.remote, e.saved = true, remote, false
		l.open[offset] = e
	}
}

// Confirm records that an offered lease has reached its consumer. Only then does its expiry count
// as a failure (RTY-08).
func (l *Ledger) Confirm(offset int64) {
	if e := l.open[offset]; e.offered {
		e.confirmed = true
		l.open[offset] = e
		if lease, durable := l.leases[offset]; durable && !lease.Confirmed {
			lease.Confirmed = true
			l.setLease(offset, lease)
		}
	}
}

// Confirmed reports whether [Ledger.Confirm] has taken effect for an offset's lease.
func (l *Ledger) Confirmed(offset int64) bool { return l.open[offset].confirmed }

// Saved reports whether an offset's lease has been through a stop or a move by [Ledger.SaveLeases].
func (l *Ledger) Saved(offset int64) bool { return l.open[offset].saved }

// Adopted reports whether an offset's lease is older than the ledger.
func (l *Ledger) Adopted(offset int64) bool { return l.open[offset].adopted }

// Visibility returns the length of an offset's offered or adopted lease, or 0.
func (l *Ledger) Visibility(offset int64) time.Duration {
	if e := l.open[offset]; e.offered || e.adopted {
		return e.visibility
	}
	return 0
}

// HasShortOffer reports whether a lease still needs its confirmation to get its full length. A
// tentative lease is first granted for at most limit, so this looks for an unconfirmed lease that
// should last longer than limit, but expires within limit from now. It takes time linear in the
// entries.
func (l *Ledger) HasShortOffer(table *inflight.Table, now env.Instant, limit time.Duration) bool {
	for offset, e := range l.open { // order-free: any will do
		if !e.offered || e.confirmed || e.visibility <= limit {
			continue
		}
		if lease, _ := table.Lookup(offset); lease.Expiry <= now.Add(limit) {
			return true
		}
	}
	return false
}

// Settle removes a leased offset's entry.
func (l *Ledger) Settle(offset int64) {
	if invariant.Enabled() {
		l.verifyOpen(offset)
	}
	var e Entry
	if l.order != nil {
		e = l.open[offset].Entry
	}
	l.vacate(l.placeOf(offset))
	l.dropLease(offset)
	delete(l.open, offset)
	l.dropError(offset)
	l.noteSettled(offset)
	if e.Key != 0 {
		l.leave(e)
	}
}

// Release returns a leased offset to its position in the queue, without counting a failure.
func (l *Ledger) Release(offset int64) { l.add(l.open[offset].Entry) }

// SetStalled tells the ledger whether this process has just been stalled. An expiry then does not
// count as a failure, because the consumer may have sent its ack in time, and the process may not
// have read it yet.
func (l *Ledger) SetStalled(stalled bool) { l.stalled = stalled }

// Expire ends a lease that has run out. That counts as a failure only if the lease was confirmed,
// and the process was not stalled (RTY-08).
func (l *Ledger) Expire(offset int64) {
	e := l.open[offset]
	// A consumer can ask to confirm last deliveries itself, and then confirms only the isolated
	// ones. If such a consumer crashes, a last delivery that was not isolated expires unconfirmed,
	// which is not a failure. The crash must be noted all the same, so that the next delivery is
	// isolated. Otherwise a message that crashes the consumer every time would never be
	// dead-lettered.
	isLast := e.offered && MayIsolate(int(e.Failures)+1, int(l.policy.MaxDeliveries))
	if (e.confirmed || isLast) && !l.stalled {
		l.noteCrash(offset)
	}

	if e.confirmed && !l.stalled {
		l.Fail(offset, inflight.Retry{})
	} else {
		l.Release(offset)
	}
}

// noteCrash records that the consumer of a leased offset has probably crashed, so that the
// message's last delivery will be isolated.
func (l *Ledger) noteCrash(offset int64) {
	e := l.open[offset]
	// With a limit of two, the second delivery is already the last. If the first crash were noted,
	// every message that the crashed worker held would then be delivered alone. So these messages
	// first get one more delivery together, and are isolated only if that ends in a crash too.
	if e.Failures == 0 && l.policy.MaxDeliveries == minIsolatingLimit {
		return
	}
	e.Expired = true
	l.open[offset] = e
	l.touch(offset)
}

// ForgivesCrash reports whether a leased offset is in a last delivery that could have been
// isolated, but was not. A crash that the consumer reports is then not a failure, because another
// message may have caused it (RTY-09).
func (l *Ledger) ForgivesCrash(offset int64) bool {
	count, isolated := l.Delivery(offset)
	return MayIsolate(count, int(l.policy.MaxDeliveries)) && !isolated
}

// Fail counts a failure of a leased offset, and schedules its next delivery or makes it dying. It
// counts no failure if r.Requeue is set, or if r reports a crash that the ledger forgives.
func (l *Ledger) Fail(offset int64, r inflight.Retry) {
	if r.Crashed {
		forgiven := l.ForgivesCrash(offset)
		l.noteCrash(offset)
		if forgiven {
			l.Release(offset)
			return
		}
	}

	e := l.open[offset].Entry
	if r.Requeue {
		l.requeue(e, r.Delay)
		return
	}

	if e.Failures < math.MaxInt32 {
		e.Failures++
	}
	delayMs := r.Delay.Milliseconds()
	if !r.HasDelay {
		delayMs = l.backoff(e.Failures)
	}
	switch {
	case r.Reject:
	// The due time stays as it is.
	case delayMs > 0:
		e.DueMs = l.dueAfter(delayMs)
	case e.Failures > 1:
		// There is no backoff. After its first failure a message keeps its position in the queue.
		// After later ones it goes to the back, or it could starve the others (RTY-07).
		e.DueMs = l.nowMs
	}
	l.changed(Failed, e)

	e.Dying = l.causeOfDeath(e, r.Reject)
	if e.Dying != 0 {
		e.DueMs = min(e.DueMs, l.nowMs)
		l.changed(Died, e)
	}
	// An expiry has no error text, so the text of an earlier failure is kept.
	l.setError(e, cmp.Or(r.Error, l.LastError(offset)))
	l.add(e)
}

// requeue sends a leased entry to the back of the queue, to be due after the given wait. It counts
// no failure.
func (l *Ledger) requeue(e Entry, delay time.Duration) {
	e.DueMs = max(e.DueMs, l.nowMs)
	if delay > 0 {
		roundedUp := (delay + time.Millisecond - 1).Milliseconds()
		e.DueMs = l.dueAfter(roundedUp)
	}
	l.touch(e.Offset)
	l.add(e)
}

// dueAfter returns the due time for a wait that starts now. nowMs is rounded down, so the extra
// millisecond keeps the wait from ending early.
func (l *Ledger) dueAfter(delayMs int64) int64 { return l.nowMs + delayMs + 1 }

// backoff returns the backoff after the given number of failures, plus a jitter of up to a tenth.
func (l *Ledger) backoff(failures int32) (ms int64) {
	if n := len(l.policy.BackoffMs); n > 0 {
		ms = l.policy.BackoffMs[min(int(failures), n)-1]
	}
	jitter := l.random.Uint64() % uint64(ms/10+1)
	return ms + int64(jitter)
}
