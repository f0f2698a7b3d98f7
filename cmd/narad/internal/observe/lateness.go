package observe

import (
	"sync/atomic"
	"time"

	"narad/committer"
	"narad/env"
)

// lateness measures how far the files of one partition are behind its acks. An ack is in memory at
// once. It reaches the page cache with the next write of the offset committer, and the disk with
// the next sync. Each step reports the age of the oldest ack that it covers. Times are those of the
// engine's clock; 0 means none.
type lateness struct {
	first    atomic.Int64 // oldest ack that is in memory only
	last     atomic.Int64 // newest ack
	unsynced atomic.Int64 // oldest ack that is not on the disk
	snapshot atomic.Int64 // time of the state in the page cache
}

// acked notes an ack. Calls for one partition never overlap.
func (l *lateness) acked(at env.Instant) {
	l.last.Store(int64(at))
	if l.first.Load() == 0 {
		l.first.Store(int64(at))
	}
	if l.unsynced.Load() == 0 {
		l.unsynced.Store(int64(at))
	}
}

// written notes that the page cache has a new state. It returns the age of the oldest ack that the
// state added.
func (l *lateness) written(v committer.WindowWritten) (late time.Duration, ok bool) {
	l.snapshot.Store(int64(v.SnapshotAt))
	return brought(&l.first, &l.last, v.SnapshotAt, v.End)
}

// writtenOut notes that the disk has the state of the page cache. It returns the age of the oldest
// ack that the sync covered.
func (l *lateness) writtenOut(v committer.WrittenOut) (late time.Duration, ok bool) {
	return brought(&l.unsynced, &l.last, env.Instant(l.snapshot.Load()), v.End)
}

// brought removes the acks up to upTo and returns the age of the oldest one.
func brought(oldest, newest *atomic.Int64, upTo, now env.Instant) (late time.Duration, ok bool) {
	at := oldest.Load()
	if at == 0 || at > int64(upTo) {
		return 0, false
	}
	rest := int64(0)
	if newest.Load() > int64(upTo) {
		rest = int64(upTo) + 1 // the next ack came now or a little later
	}
	oldest.CompareAndSwap(at, rest)
	return now.Sub(env.Instant(at)), true
}

// waiting returns how long the oldest ack has waited for the page cache, and for the disk.
func (l *lateness) waiting(now env.Instant) (cache, disk time.Duration) {
	return since(&l.first, now), since(&l.unsynced, now)
}

func since(oldest *atomic.Int64, now env.Instant) time.Duration {
	if at := oldest.Load(); at != 0 {
		return max(now.Sub(env.Instant(at)), 0)
	}
	return 0
}
