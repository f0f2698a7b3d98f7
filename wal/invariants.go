package wal

import "narad/internal/invariant"

// checkChunkLocked asserts that a chunk may be announced as durable.
func (l *Log) checkChunkLocked(c chunk) {
	invariant.Check(l.committing, "wal: only the committing task writes")
	invariant.Check(l.err == nil, "wal: a latched log acknowledges nothing (W3)")
	invariant.Check(!l.tail.torn, "wal: nothing is written after a torn write (W8)")
	invariant.Check(c.first == l.Next() && c.first == l.tail.seg.next,
		"wal: the durable records form a prefix (W2)")
}

// verifyRemoval asserts that seg is no longer needed. It goes by the name of the next segment, as
// recovery would.
func (l *Log) verifyRemoval(seg *segment) {
	_, durable := l.Checkpoint()
	l.mu.Lock()
	defer l.mu.Unlock()
	invariant.Check(len(l.segments) > 1 && l.segments[0] == seg,
		"wal: the oldest segment is removed first, and the active one never (W6)")
	invariant.Check(l.segments[1].first <= durable,
		"wal: a segment is removed only below a synced checkpoint (W5)")
}

// verifyLocked asserts the invariants that hold between commits.
func (l *Log) verifyLocked() {
	active := l.segments[len(l.segments)-1]
	invariant.Check(active == l.tail.seg && active.next == l.Next(),
		"wal: the last segment ends at the durable end")
	for i, seg := range l.segments[1:] {
		invariant.Check(l.segments[i].next == seg.first, "wal: the segments are contiguous (W6)")
	}
	invariant.Check(l.spare != nil && l.spare.records == 0, "wal: the spare batch is empty")
	if l.err != nil {
		invariant.Check(l.open.records == 0 && l.queue.head == nil,
			"wal: no append waits for a latched log (W3)")
		return
	}
	invariant.Check(l.staged == l.Next()+uint64(l.open.records),
		"wal: sequence numbers are dense (W2)")
}
