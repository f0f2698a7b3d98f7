package inflight

// A removed offset is stored like an acked one. The committer's slot keeps the lowest offsets if
// not all fit, so these limits ensure that later acks cannot push a removed one out of it.
const (
	// maxRemoved bounds the offsets that are settled before their turn. They take at most 5 bytes
	// each, and the acks of a table with the default caps leave more than that of a slot.
	maxRemoved = 256
	// nearSpan is how far above the frontier a slot has room for every offset.
	nearSpan = 32_000
)

// IsSettled reports whether the table knows an offset to be settled. A ledger knows of more.
func (t *Table) IsSettled(offset int64) bool {
	return offset <= t.committed || t.acked.has(offset) || t.skipped.has(offset)
}

// Next returns the offset from which a plain table has leased none.
func (t *Table) Next() int64 { return t.next }

// CanRemove reports whether there is room to remember that an unsettled offset was removed.
func (t *Table) CanRemove(offset int64) bool {
	distance := offset - t.committed
	hasLargeCaps := t.opts.MaxInFlight > DefaultMaxInFlight || t.opts.MaxAckedAhead > DefaultMaxAckedAhead
	switch {
	case distance > maxRestoreSpan:
		return false
	case t.ledger != nil:
		return t.RemovalsLeft() > 0
	case distance > nearSpan && hasLargeCaps:
		return false
	case distance == 1 || offset < t.next:
		return true // as an ack would be
	}
	// They count towards MaxAckedAhead, most of which must be left to the consumers.
	limit := min(maxRemoved, max(t.opts.MaxAckedAhead/4, 1))
	return t.acked.countFrom(t.next, t.committed+maxRestoreSpan+1) < int64(limit)
}

// RemovalsLeft returns for how many more removed offsets a table with a ledger has room.
func (t *Table) RemovalsLeft() int { return maxRemoved - int(t.acked.count) }

// Remove settles an offset that is in the log, is not leased, and passes CanRemove. A ledger must
// not have reached it, and the caller must tell the ledger to pass it.
func (t *Table) Remove(offset int64) Effect {
	wasCapped := t.capped()
	t.returned.clear(offset)
	t.acked.set(offset)
	t.closeGap()
	t.version++
	return Advanced | t.uncapped(wasCapped)
}
