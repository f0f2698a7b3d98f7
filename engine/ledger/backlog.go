package ledger

import (
	"cmp"
	"slices"
)

// backlog is compact storage, sorted by offset, for entries that have not changed since the intake
// made them. An ordered ledger uses it for held entries, and a fair ledger for due ones. A key that
// is stuck or flooded has very many of those, and they would take four times the memory in
// Ledger.open.
type backlog struct {
	entries []backlogEntry
	removed int  // how many of entries are marked as removed; entries[0] never is
	fair    bool // backlogEntry.key is an [Entry.Line], and not an [Entry.Key]
}

// backlogEntry is the compact form of an [Entry] whose other fields are all zero.
type backlogEntry struct {
	offset, dueMs, arrivedMs int64
	key                      Key // 0 marks the entry as removed
}

func (b *backlog) expand(c backlogEntry) Entry {
	e := Entry{Offset: c.offset, DueMs: c.dueMs, ArrivedMs: c.arrivedMs}
	if b.fair {
		e.Line = c.key
	} else {
		e.Key = c.key
	}
	return e
}

// tryAppend adds an entry that has a key, and reports whether it could. It cannot if the compact
// form would lose a field, or if the offset is not the highest in the backlog.
func (b *backlog) tryAppend(e Entry) bool {
	c := backlogEntry{e.Offset, e.DueMs, e.ArrivedMs, cmp.Or(e.Key, e.Line)}
	n := len(b.entries)
	if b.expand(c) != e || (n > 0 && b.entries[n-1].offset >= e.Offset) {
		return false
	}
	b.entries = append(b.entries, c)
	return true
}

// from returns the entries at and above an offset, including those that are marked as removed.
func (b *backlog) from(offset int64) []backlogEntry {
	i, _ := slices.BinarySearchFunc(b.entries, offset, func(c backlogEntry, offset int64) int {
		return cmp.Compare(c.offset, offset)
	})
	return b.entries[i:]
}

// find returns an offset's entry, or nil.
func (b *backlog) find(offset int64) *backlogEntry {
	if len(b.entries) == 0 {
		return nil
	}
	rest := b.from(offset)
	if len(rest) == 0 || rest[0].offset != offset || rest[0].key == 0 {
		return nil
	}
	return &rest[0]
}

// appendTo appends the entries at and above an offset.
func (b *backlog) appendTo(dst []Entry, from int64) []Entry {
	for _, c := range b.from(from) {
		if c.key != 0 {
			dst = append(dst, b.expand(c))
		}
	}
	return dst
}

func (b *backlog) size() int { return len(b.entries) - b.removed }

// remove takes an entry out, in amortized constant time.
func (b *backlog) remove(c *backlogEntry) {
	c.key = 0
	b.removed++
	for len(b.entries) > 0 && b.entries[0].key == 0 {
		b.entries = b.entries[1:]
		b.removed--
	}
	if len(b.entries) > 0 && b.removed <= len(b.entries)/2 {
		return
	}
	kept := slices.DeleteFunc(b.entries, func(c backlogEntry) bool { return c.key == 0 })
	b.entries = append([]backlogEntry(nil), kept...) // frees the memory of a backlog that has drained
	b.removed = 0
}

// dropBelow removes the entries below an offset, and returns how many there were.
func (b *backlog) dropBelow(oldest int64) int {
	before := b.size()
	b.entries = slices.DeleteFunc(b.entries, func(c backlogEntry) bool {
		return c.key == 0 || c.offset < oldest
	})
	b.removed = 0
	return before - len(b.entries)
}

// entry returns an offset's entry in memory, or the zero Entry.
func (l *Ledger) entry(offset int64) Entry {
	if c := l.backlog.find(offset); c != nil {
		return l.backlog.expand(*c)
	}
	return l.open[offset].Entry
}

// unpack returns an offset's entry in memory, and takes it out of the backlog if it is there. The
// caller must store it in l.open.
func (l *Ledger) unpack(offset int64) Entry {
	c := l.backlog.find(offset)
	if c == nil {
		return l.open[offset].Entry
	}
	e := l.backlog.expand(*c)
	l.backlog.remove(c)
	return e
}

// backlogOverdueMs returns how long the first entry of the backlog has been due, or 0.
func (l *Ledger) backlogOverdueMs() int64 {
	if l.backlog.size() == 0 {
		return 0
	}
	return max(l.nowMs-l.backlog.entries[0].dueMs, 0)
}

// HeldDelayed returns how many entries of the backlog are not due yet. [Stats] counts them as
// waiting. It takes time linear in the backlog.
func (l *Ledger) HeldDelayed() (n int64) {
	for _, c := range l.backlog.entries {
		if c.key != 0 && c.dueMs > l.nowMs {
			n++
		}
	}
	return n
}
