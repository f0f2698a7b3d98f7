package ledger

import (
	"cmp"
	"iter"
	"slices"

	"narad/internal/record"
)

// This file supports an operator who lists a partition's open messages, or names one to act on. The
// caller first takes the message's entry out of its queue with [Ledger.Seize], and then settles,
// expedites or rejects it.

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

// HasKey reports whether a key of an ordered ledger has an open message that is not dying, so that
// a new message with that key would be held.
func (l *Ledger) HasKey(key Key) bool { return l.order != nil && l.order.keys[key] != nil }

// IsBehind reports whether an entry in memory is held, or is leased along with an earlier one of
// its key.
func (l *Ledger) IsBehind(offset int64) bool {
	key := l.open[offset].Key
	return l.IsHeld(offset) || (l.HasKey(key) && l.order.keys[key].offsets[0] < offset)
}

// IsDelayed reports whether an entry in memory waits for a delay or a backoff to end.
func (l *Ledger) IsDelayed(offset int64) bool { return l.open[offset].DueMs > l.nowMs }

// HasDeadLetters reports whether the policy lets messages die.
func (l *Ledger) HasDeadLetters() bool { return l.policy.MaxDeliveries > 0 }

// IsFar reports whether the intake may run out of room before it reaches an offset.
func (l *Ledger) IsFar(offset int64) bool {
	room := min(l.maxWaiting()-l.waiting()-l.held(), l.scheduler.roomInLines())
	return offset >= l.mark && offset-l.mark >= int64(room)
}

// Inherit settles an offset that the ledger has not yet read from the log (one at or above its
// mark), as when an operator deletes a message far ahead. The ledger will skip the offset when it
// gets there, instead of making an entry. The journal cannot store that, so the caller must also
// record the offset as acked in the partition's file of acks, consumer.ahead.
func (l *Ledger) Inherit(offset int64) {
	passed, _ := slices.BinarySearch(l.inherited, l.low)
	i, _ := slices.BinarySearch(l.inherited, offset)
	l.inherited = slices.Insert(l.inherited, i, offset)[passed:]
}

// Expedite makes a seized offset due before all messages that were not expedited, or in a fair
// ledger before those of its key. It does so by giving the entry a due time just before the
// earliest one in memory, in the runs and in the unread log. hw is the log's high watermark.
func (l *Ledger) Expedite(offset, hw int64) {
	firstMs := l.nowMs
	queuedMs := l.scheduler.firstDueMs(l.open[offset].Line)
	_, unloadedMs := l.oldestSource(hw, false)
	for _, ms := range [...]int64{queuedMs, unloadedMs} {
		if ms > 0 { // it is a time, and not a placeholder
			firstMs = min(firstMs, ms)
		}
	}
	// If the first message was expedited too, use the same due time, so that the two go by offset.
	if firstMs != l.expeditedMs {
		l.expeditedMs = firstMs - 10 // 10 ms exceeds the rounding error of arrival times
	}
	e := l.open[offset].Entry
	l.bringForward(&e, l.expeditedMs)
	l.touch(offset)
	l.add(e)
}

// IsExpedited reports whether Expedite has given e its due time, since the ledger was opened.
func (l *Ledger) IsExpedited(e Entry) bool { return l.expeditedMs != 0 && e.DueMs == l.expeditedMs }

// Reject sends a seized offset to the dead-letter topic, without counting a failure. In an ordered
// ledger that happens once the offset is the first of its key. The dead letter carries the
// message's last error, or text if it has none. HasDeadLetters must be true.
func (l *Ledger) Reject(offset int64, text string) {
	e := l.open[offset].Entry
	e.Dying = record.Rejected
	l.bringForward(&e, l.nowMs)
	l.changed(Died, e)
	l.setError(e, cmp.Or(l.LastError(offset), text))
	l.add(e)
}

// bringForward makes e due no later than dueMs, and so ends the delay that it was produced with.
func (l *Ledger) bringForward(e *Entry, dueMs int64) {
	e.ArrivedMs = min(e.ArrivedMs, l.nowMs)
	e.DueMs = min(e.DueMs, dueMs)
}
