package wal

import (
	"slices"
	"time"

	"narad/env"
	"narad/internal/record"
)

// A deferred record has its sequence number, and so its origin, before it is durable. It is for a
// caller that expects to store the record elsewhere, and needs the log only if that fails. The
// record waits in the open batch, and is written with the next sync, whatever causes that.
//
// Its origin may be in use from the start, so its number must go to no other record under the same
// name (W10). A crash or a Close drops the record, but the next Open adds a name. A write that is
// rolled back reclaims numbers, and therefore keeps the deferred records. That is possible because
// they precede all other records that are not yet durable.

const (
	// Deferred records are synced after deferFor, so that the checkpoint can pass them, or once
	// they take deferBytes, so that they hardly slow down the append that has to write them.
	deferFor   = time.Second
	deferBytes = 128 << 10
	// MaxDeferred bounds the deferred records that a crash can drop: those of two batches.
	MaxDeferred = 2 * (deferBytes/record.WALHeaderSize + 1)
)

// deferral is the state of the deferred records. Log.mu guards it.
type deferral struct {
	end     uint64      // the sequence number after the last of them
	due     env.Instant // when to sync those in the open batch
	waiters []*writer   // the calls of Sync
	failed  bool        // the last write was rolled back, and may have left frames with free numbers
}

// Defer adds payload as record seq, and returns without waiting or causing a sync. The record
// becomes durable within about a second, unless the log fails or is closed first. [Log.Sync] waits
// for that. The caller may reuse payload.
//
// Defer adds nothing and returns false unless seq is the next sequence number and [Log.MayDefer]
// holds.
func (l *Log) Defer(seq uint64, payload []byte) bool {
	if _, err := framesSize([][]byte{payload}); err != nil {
		return false
	}
	now := l.env.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if seq != l.staged || !l.mayDeferLocked() {
		return false
	}
	first := l.open.records == 0
	l.open.add(seq, payload)
	l.staged++
	l.deferred.end = l.staged
	switch {
	case l.isDeferralFullLocked():
		l.syncDeferredAtLocked(now)
	case first:
		l.syncDeferredAtLocked(now.Add(deferFor))
	}
	return true
}

// MayDefer reports whether the log is healthy, and no append is in progress or about to begin.
func (l *Log) MayDefer() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mayDeferLocked()
}

func (l *Log) mayDeferLocked() bool {
	hasAppends := l.staged > l.endLocked() || l.queue.head != nil || l.groupWait.expected > 0
	isAwaited := len(l.deferred.waiters) > 0
	return !hasAppends && !isAwaited && !l.isDeferralFullLocked() && !l.deferred.failed &&
		l.refusalLocked() == nil
}

func (l *Log) isDeferralFullLocked() bool {
	return len(l.open.frames) >= min(l.env.Limit(deferBytes), l.options.BatchBytes)
}

// End returns the sequence number after the last record that is durable or deferred.
func (l *Log) End() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.endLocked()
}

func (l *Log) endLocked() uint64 { return max(l.Next(), l.deferred.end) }

// Sync blocks until the deferred records below end are durable. Its errors are those of
// [Log.Append], and after any of them the records may still become durable.
func (l *Log) Sync(end uint64) error {
	now := l.env.Now()
	l.mu.Lock()
	end = min(end, l.deferred.end)
	if end <= l.Next() {
		l.mu.Unlock()
		return nil
	}
	if err := l.refusalLocked(); err != nil {
		l.mu.Unlock()
		return err
	}
	w := l.getWriter()
	defer l.putWriter(w)
	w.first, w.count = end, 0
	l.deferred.waiters = append(l.deferred.waiters, w)
	l.syncDeferredAtLocked(now)
	l.mu.Unlock()

	w.waiter.Park()
	return w.err
}

func (l *Log) syncDeferredAtLocked(due env.Instant) {
	l.deferred.due = due
	l.wake.Unpark()
}

// isOnlyDeferredLocked reports whether the open batch has records, but nobody waits for it.
func (l *Log) isOnlyDeferredLocked() bool {
	waiting := l.open.writers.count + l.queue.count + len(l.deferred.waiters)
	return l.open.records > 0 && waiting == 0
}

// finishSyncsLocked completes, with err, the calls of Sync that wait for no record from next on.
func (l *Log) finishSyncsLocked(next uint64, err error) {
	l.deferred.waiters = slices.DeleteFunc(l.deferred.waiters, func(w *writer) bool {
		if w.next() > next {
			return false
		}
		w.err = err
		w.waiter.Unpark()
		return true
	})
}

// keepDeferredLocked leaves only the deferred records in the open batch, after the records of b
// from next on could not be written. It returns the next free sequence number.
func (l *Log) keepDeferredLocked(b *batch, next uint64, err error) uint64 {
	kept := &batch{}
	for _, from := range []*batch{b, l.open} {
		frames := from.frames
		for seq := from.first; len(frames) > 0 && seq < l.deferred.end; seq++ {
			size := frameSize(frames)
			if seq >= next { // encoded anew, because the failed write has stamped its first frame
				kept.add(seq, frames[record.WALHeaderSize:size])
			}
			frames = frames[size:]
		}
	}
	l.open = kept
	l.deferred.failed = true
	l.deferred.due = l.env.Now().Add(deferFor)
	l.finishSyncsLocked(l.deferred.end, err)
	return next + uint64(kept.records)
}
