package metrics

import (
	"sync/atomic"
	"time"

	"narad/committer"
	"narad/env"
)

// lateness measures how far a partition's files lag behind its acks. An ack reaches the page cache
// with the committer's next write, and the disk with its next sync. Each step reports the age of
// the oldest ack that it covers. Times come from the engine's clock; 0 means none.
type lateness struct {
	first    atomic.Int64 // oldest ack that is in memory only
	last     atomic.Int64 // newest ack
	unsynced atomic.Int64 // oldest ack that is not on disk
	snapshot atomic.Int64 // time of the state in the page cache
}

// acked records an ack. Calls for one partition never overlap.
func (l *lateness) acked(at env.Instant) {
	l.last.Store(int64(at))
	if l.first.Load() == 0 {
		l.first.Store(int64(at))
	}
	if l.unsynced.Load() == 0 {
		l.unsynced.Store(int64(at))
	}
}

// reset forgets the acks so far, for which no write will be reported.
func (l *lateness) reset() {
	l.first.Store(0)
	l.unsynced.Store(0)
}

// written records a write to the page cache, and returns the age of the oldest ack that it added.
func (l *lateness) written(v committer.WindowWritten) (late time.Duration, ok bool) {
	l.snapshot.Store(int64(v.SnapshotAt))
	// Only the oldest and the newest ack are known, so the next oldest has to be estimated.
	var next int64
	if l.last.Load() > int64(v.SnapshotAt) {
		next = int64(v.SnapshotAt) + 1
	}
	return takeOldest(&l.first, next, v.SnapshotAt, v.End)
}

// writtenOut records a sync, and returns the age of the oldest ack that it covered.
func (l *lateness) writtenOut(v committer.WrittenOut) (late time.Duration, ok bool) {
	return takeOldest(&l.unsynced, l.first.Load(), env.Instant(l.snapshot.Load()), v.End)
}

// takeOldest records that the acks until upTo are stored, and returns the age of the oldest of
// them. It returns false if there were none. next is the oldest of the others.
func takeOldest(oldest *atomic.Int64, next int64, upTo, now env.Instant) (late time.Duration, ok bool) {
	at := oldest.Load()
	if at == 0 || at > int64(upTo) {
		return 0, false
	}
	oldest.CompareAndSwap(at, next)
	return now.Sub(env.Instant(at)), true
}

// waiting returns how long the oldest ack has waited for the page cache, and for the disk.
func (l *lateness) waiting(now env.Instant) (cache, disk time.Duration) {
	return since(&l.first, now), since(&l.unsynced, now)
}

// since returns the age of an ack, or 0 if there is none.
func since(oldest *atomic.Int64, now env.Instant) time.Duration {
	if at := oldest.Load(); at != 0 {
		return max(now.Sub(env.Instant(at)), 0)
	}
	return 0
}
