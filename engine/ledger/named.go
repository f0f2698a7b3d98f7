package ledger

import (
	"cmp"
	"iter"
	"slices"

	"narad/internal/record"
)

// An operator can list the entries, and act on any of them once [Ledger.Seize] has taken it.

// NowMs returns the ledger's clock as of the last Advance.
func (l *Ledger) NowMs() int64 { return l.nowMs }

// Entries yields the entries in memory at and above an offset, in no particular order, and whether
// each is held.
func (l *Ledger) Entries(from int64) iter.Seq2[Entry, bool] {
	return func(yield func(Entry, bool) bool) {
		for offset, e := range l.open { // order-free: the caller sorts them
			if offset >= from && !yield(e.Entry, e.held) {
				return
			}
		}
		for _, b := range l.backlog.from(from) {
			if b.key != 0 && !yield(l.backlog.expand(b), l.order != nil) {
				return
			}
		}
	}
}

// Has reports whether an offset has an entry in memory.
func (l *Ledger) Has(offset int64) bool {
	_, open := l.open[offset]
	return open || l.backlog.find(offset) != nil
}

// HasKey reports whether a new message with the given key would be held.
func (l *Ledger) HasKey(key Key) bool { return l.order != nil && l.order.keys[key] != nil }

// IsBehind reports whether an entry in memory is held, or is leased along with an earlier one of
// its key.
func (l *Ledger) IsBehind(offset int64) bool {
	key := l.open[offset].Key
	return l.IsHeld(offset) || (l.HasKey(key) && l.order.keys[key].offsets[0] < offset)
}

// IsDelayed reports whether an entry in memory waits for a delay or a pause.
func (l *Ledger) IsDelayed(offset int64) bool { return l.open[offset].DueMs > l.nowMs }

// HasDeadLetters reports whether the policy lets messages die.
func (l *Ledger) HasDeadLetters() bool { return l.policy.MaxDeliveries > 0 }

// IsFar reports whether the intake may run out of room before it reaches an offset.
func (l *Ledger) IsFar(offset int64) bool {
	room := min(l.maxWaiting()-l.waiting()-l.held(), l.roomInLines())
	return offset >= l.mark && offset-l.mark >= int64(room)
}

// Inherit has the intake pass an offset at or above the mark, which the caller adds to
// consumer.ahead.
func (l *Ledger) Inherit(offset int64) {
	passed, _ := slices.BinarySearch(l.inherited, l.low)
	i, _ := slices.BinarySearch(l.inherited, offset)
	l.inherited = slices.Insert(l.inherited, i, offset)[passed:]
}

// Expedite makes a seized offset due ahead of all that were not expedited, or in a fair ledger
// ahead of those of its key. hw is the log's high watermark.
func (l *Ledger) Expedite(offset, hw int64) {
	firstMs := l.nowMs
	next, _ := l.Next()
	if l.lines != nil {
		next.DueMs = l.firstDueIn(l.open[offset].Line)
	}
	_, unloadedMs := l.oldestSource(hw, false)
	for _, ms := range [...]int64{next.DueMs, unloadedMs} {
		if ms > 0 { // it is a time, and not a placeholder
			firstMs = min(firstMs, ms)
		}
	}
	if l.policy.RetentionMs > 0 { // it may count from the due time, so some of it must be left
		firstMs = max(firstMs, l.nowMs-l.policy.RetentionMs/2)
	}
	if firstMs != l.expeditedMs { // otherwise they tie, and go by offset
		l.expeditedMs = firstMs - 10 // more than arrival times are rounded by
	}
	e := l.open[offset].Entry
	e.bringForward(l.expeditedMs)
	l.touch(offset)
	l.add(e)
}

// IsExpedited reports whether Expedite has given e its due time, since the ledger was opened.
func (l *Ledger) IsExpedited(e Entry) bool { return l.expeditedMs != 0 && e.DueMs == l.expeditedMs }

// Reject sends a seized offset to the dead-letter topic, in its key's turn, without counting a
// failure. The letter has its last error, or else text. HasDeadLetters must be true.
func (l *Ledger) Reject(offset int64, text string) {
	e := l.open[offset].Entry
	e.Dying = record.Rejected
	e.bringForward(l.nowMs)
	l.changed(Died, e)
	l.setError(e, cmp.Or(l.LastError(offset), text))
	l.add(e)
}

// bringForward makes e due no later than dueMs. If retention waits for it, that remains so.
func (e *Entry) bringForward(dueMs int64) {
	if e.isScheduled() {
		e.ArrivedMs = min(e.ArrivedMs, dueMs-1)
	}
	e.DueMs = min(e.DueMs, dueMs)
}
