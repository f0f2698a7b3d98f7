package segment

import (
	"errors"
	"fmt"

	"narad/env/vfs"
)

// A replica's log holds the same records, at the same offsets and with the same commit times, as
// the other replicas' logs. Its frames and segments are its own, so the files differ.

// ErrHole is returned, without writing anything, if [Log.CommitAt] starts above the high watermark.
var ErrHole = errors.New("segment: records are missing before the commit")

// CommitAt is like [Log.Commit] for records that belong at the offsets from base on. It skips those
// below the high watermark, so it is idempotent. The log must have [Options.Replica] set, and calls
// must not overlap.
func (l *Log) CommitAt(base int64, recs []Record) error {
	had := l.hw.Load() - base
	if had < 0 {
		return fmt.Errorf("%w: the log ends at offset %d, not %d", ErrHole, l.hw.Load(), base)
	}
	recs = recs[min(had, int64(len(recs))):]
	_, err := l.Commit(recs)
	l.outdateSenders(recs)
	return err
}

// SyncBounds makes all records durable, and then the bounds file. From then on [Open] reports a log
// that has lost any of them, where it might have taken a corrupt last frame for a torn one. Errors
// are as for [Log.Flush].
func (l *Log) SyncBounds() error {
	if err := l.Flush(); err != nil {
		return err
	}
	l.naming.Lock() // it may create the file, and sync the directory
	defer l.naming.Unlock()
	return l.bounds.sync()
}

// LastMs returns the newest commit time that the log knows of, in Unix milliseconds. It is not
// positive if there is none.
func (l *Log) LastMs() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.floor
}

// RemoveBelow removes the segments that end at or below oldest. If the active segment starts below
// it, that is sealed first, so that a quiet log shrinks too. It is otherwise like
// [Log.RemoveWhile].
func (l *Log) RemoveBelow(oldest int64) (Retained, error) {
	l.mu.Lock()
	seal := len(l.segs) > 0 && l.segs[len(l.segs)-1].base < oldest
	l.mu.Unlock()
	var sealErr error
	if seal {
		sealErr = l.Seal() // it may need the space that the removal frees
	}
	removed, err := l.RemoveWhile(func(s Span) (bool, error) { return s.End <= oldest, nil })
	return removed, errors.Join(sealErr, err)
}

// StartAt durably makes an empty log, whose next offset is base, in a directory that has none of a
// log's files.
func StartAt(dir vfs.Dir, base int64) error {
	f, err := dir.Create(fileName(base))
	if err != nil {
		return err
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return err
	}
	return dir.Sync()
}
