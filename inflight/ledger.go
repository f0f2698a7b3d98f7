package inflight

import (
	"time"

	"narad/env"
)

// Ledger decides which offsets a tracked [Table] leases, in place of the table's own offset sets.
// The table still owns the leases, their deadlines and their nonces. It ends each offset that it
// has taken or adopted as leased with exactly one of Settle, Release, Expire, Fail and DropBelow.
type Ledger interface {
	// Adopt adds an unsettled offset that was handed out before the table became tracked. Offsets
	// are adopted in ascending order. length is that of its lease, or 0 if it has none.
	Adopt(offset int64, length time.Duration)
	// Advance sets the time for the following calls, and reports whether an offset became due.
	Advance(now env.Instant) (due bool)
	// Available returns how many calls to Take would succeed.
	Available() int64
	// Take returns the next offset to lease.
	Take() (offset int64, ok bool)
	// Taken returns how many offsets were taken or adopted as leased, and have not been ended.
	Taken() int
	// Settle is called when an offset is acked or skipped.
	Settle(offset int64)
	// Release is called when a lease ends whose message never reached a consumer.
	Release(offset int64)
	// Expire is called when a lease runs out.
	Expire(offset int64)
	// Fail is called for a nack.
	Fail(offset int64, r Retry)
	// DropBelow is called when retention has removed the offsets below oldest.
	DropBelow(oldest int64)
	// Frontier returns an offset at or below which all are settled. It never decreases.
	Frontier() int64
}

// Retry tells a [Ledger] what to do with a nacked message. The zero value applies its backoff.
type Retry struct {
	Delay    time.Duration // replaces the backoff if HasDelay is set
	HasDelay bool
	Reject   bool   // dead-letter the message now
	Error    string // what the consumer says went wrong
	Crashed  bool   // the process that ran the message has died, possibly of another message
	// Requeue counts no failure. The message is due after Delay, and the other fields are ignored.
	Requeue bool
}

// Track hands the choice of offsets to l for good. l must have been created from the table's
// current Snapshot. Leases stay valid. From now on MaxAckedAhead has no effect, Reserve ignores the
// high watermark, and only Remove adds to the acked-ahead set. The table must still have the
// visibility timeout with which its leases were granted.
//
// Offsets at or above hw are forgotten, leased or not. They were reserved against the high
// watermark of another log (LOG-19), and must not hide the records that will get them.
func (t *Table) Track(l Ledger, hw int64) {
	for offset := t.committed + 1; offset < t.next; offset++ {
		leased := t.leases.get(offset) != nil
		returned := t.returned.clear(offset)
		switch {
		case offset >= hw && leased:
			t.leases.remove(offset)
		case offset >= hw:
			t.skipped.clear(offset)
		case leased:
			l.Adopt(offset, t.opts.Visibility)
		case returned:
			l.Adopt(offset, 0)
		case t.skipped.has(offset): // no Snapshot has told the ledger
			l.Adopt(offset, t.opts.Visibility)
			l.Settle(offset)
		}
	}
	t.ledger = l
}

// Resume adds a lease from an earlier table, on an offset that the ledger counts as taken. The
// table must be tracked. MaxInFlight does not apply.
func (t *Table) Resume(now env.Instant, lease Lease) {
	t.leases.put(lease, now)
	t.deadlines.push(lease)
}

// ReserveWith is like [Table.Reserve] for a tracked table, but take chooses the offset in place of
// [Ledger.Take]. It does not process expiries.
func (t *Table) ReserveWith(now env.Instant, take func() (int64, bool)) (Lease, Outcome) {
	if t.leases.count >= t.opts.MaxInFlight {
		return Lease{}, InFlightCap
	}
	if offset, ok := take(); ok {
		return t.lease(now, offset), Reserved
	}
	return Lease{}, Empty
}

// followLedger advances the frontier to the ledger's.
func (t *Table) followLedger() Effect {
	frontier := t.ledger.Frontier()
	if frontier <= t.committed {
		return 0
	}
	t.committed = frontier
	t.closeGap()
	t.version++
	return Advanced
}

// advanceLedger passes the time to the ledger. It also picks up the offsets that the ledger has
// settled on its own.
func (t *Table) advanceLedger(now env.Instant) (effect Effect) {
	due := t.ledger.Advance(now)
	if due {
		effect = Freed
	}
	return effect | t.followLedger()
}

// settleTracked settles a leased offset of a tracked table.
func (t *Table) settleTracked(offset int64) Effect {
	t.leases.remove(offset)
	t.ledger.Settle(offset)
	return t.followLedger()
}
