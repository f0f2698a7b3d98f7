package inflight

import (
	"narad/env"
	"narad/internal/invariant"
)

// auditSize returns the number of items that verify visits.
func (t *Table) auditSize() int {
	offsets := t.acked.count + t.skipped.count + t.returned.count
	return len(t.leases.slots) + len(t.deadlines.entries) + offsets
}

// verify asserts the invariants in the package comment, once the leases that had expired at now
// have been released.
func (t *Table) verify(now env.Instant) {
	first := t.committed + 1
	invariant.Check(t.next >= first, "inflight: next is above the frontier")
	invariant.Check(t.acked.base == first && t.skipped.base == first && t.returned.base == first,
		"inflight: the offset sets start above the frontier (I2)")
	invariant.Check(!t.acked.has(first) && !t.skipped.has(first),
		"inflight: the frontier passes every settled offset (I2)")
	t.verifyLeases(now)
	t.verifyDeadlines()
	if t.ledger == nil {
		t.verifyWindow()
		return
	}
	// An offset that only the ledger counts as leased would never be delivered again.
	invariant.Check(t.ledger.Taken() == t.leases.count,
		"inflight: the table leases exactly what it has taken from the ledger")
}

func (t *Table) verifyLeases(now env.Instant) {
	count := 0
	for i := range t.leases.slots {
		l := &t.leases.slots[i]
		if l.Nonce == 0 {
			continue
		}
		count++
		invariant.Check(l.Nonce > 0, "inflight: nonces are positive (I7)")
		invariant.Check(now < l.Expiry, "inflight: expired leases are released (I3)")
		invariant.Check(t.leases.get(l.Offset) == &l.Lease, "inflight: an offset has one lease (I2)")
	}
	invariant.Check(count == t.leases.count, "inflight: the leases are counted")
}

func (t *Table) verifyDeadlines() {
	entries := t.deadlines.entries
	current := 0
	for i, d := range entries {
		invariant.Check(entries[(i-1)/2].Key <= d.Key, "inflight: the deadlines form a heap")
		if t.isCurrent(leaseOf(d)) {
			current++
		}
	}
	invariant.Check(current >= t.leases.count, "inflight: each lease has a deadline (I5)")
	slots := len(t.leases.slots)
	invariant.Check(len(entries) <= max(minStale, slots)+slots/2,
		"inflight: stale deadlines are dropped (I5)")
}

// verifyWindow asserts that each offset that has been handed out is in exactly one state.
func (t *Table) verifyWindow() {
	first := t.committed + 1
	for _, l := range t.leases.slots {
		if l.Nonce != 0 {
			invariant.Check(t.isUnsettled(l.Offset) && !t.returned.has(l.Offset),
				"inflight: a leased offset is neither settled nor free (I2)")
		}
	}
	offset := first
	for range t.returned.count {
		offset = t.returned.from(offset)
		invariant.Check(t.isUnsettled(offset), "inflight: a returned offset is not settled (I2)")
		offset++
	}
	settled := t.acked.countFrom(first, t.next) + t.skipped.countFrom(first, t.next)
	invariant.Check(settled+int64(t.leases.count+t.returned.count) == t.next-first,
		"inflight: each offset that was handed out is leased, returned or settled (I2)")
}

// isUnsettled reports whether an offset has been handed out and is not settled.
func (t *Table) isUnsettled(offset int64) bool {
	inWindow := t.committed < offset && offset < t.next
	return inWindow && !t.acked.has(offset) && !t.skipped.has(offset)
}
