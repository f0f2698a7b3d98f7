package segment

import (
	"errors"
	"fmt"
	"io/fs"
	"math"

	"narad/env/vfs"
)

// Retained is the result of Retain, and the time of its next work.
type Retained struct {
	Segments int
	Records  int64 // removed offsets
	Bytes    int64
	Oldest   int64 // lowest offset that the log holds now
	// Next is a commit time, in unix milliseconds. A Retain with a cutoff at or below it has
	// nothing to do, unless records were committed since. NeverMs if the log is empty.
	Next int64
}

// NeverMs is later than every commit time.
const NeverMs = math.MaxInt64

// Retain removes, oldest first, the segments whose records were all committed before cutoffMs (unix
// milliseconds, on the clock that stamps them). So a record lives at least until the cutoff passes
// it, and is removed with the last record of its segment. Records that may be sent again stay
// longer (Options.MayResend). On a quiet log Retain seals the active segment once its first record
// is old enough. If all records are removed, an empty segment remains, whose name keeps the next
// offset.
//
// From the removal on, offsets below the new Oldest give *FloorError; running reads return their
// record or that error. When Retain returns nil, the removal is durable. On error the next call
// completes it. Errors: ErrClosed, *PoisonedError, or one of the disk.
//
// Crash safety: a new segment is durable before the one before it is removed, so offsets never
// start again (G2). Files are unlinked oldest first, and each unlink is synced before the next one,
// so a crash leaves a contiguous end of the log. Until Retain returns, a crash may undo some of the
// removals.
func (l *Log) Retain(cutoffMs int64) (Retained, error) {
	l.retaining.Lock()
	defer l.retaining.Unlock()
	l.mu.Lock()
	if err := l.refuseLocked(); err != nil {
		l.mu.Unlock()
		return Retained{}, err
	}
	l.readers++ // Close waits for it
	l.mu.Unlock()
	defer l.leave()

	var r Retained
	err := l.retain(cutoffMs, &r)
	r.Oldest = l.oldest.Load()
	if err != nil {
		return r, fmt.Errorf("segment: retain: %w", err)
	}
	return r, nil
}

func (l *Log) retain(cutoff int64, r *Retained) error {
	if err := l.unlink(); err != nil {
		return err
	}
	if err := l.removeExpired(cutoff, r); err != nil {
		return err
	}
	first, err := l.firstOfActive()
	if err != nil {
		return err
	}
	if first != unknownMs && first < cutoff {
		l.env.Point("segment: active segment too old, not rolled")
		if err := l.roll(cutoff); err != nil {
			return err
		}
		if err := l.removeExpired(cutoff, r); err != nil {
			return err
		}
		if first, err = l.firstOfActive(); err != nil { // commits may have come in the meantime
			return err
		}
	}
	r.Next, err = l.next(first)
	return err
}

// next returns the commit time that a cutoff must pass before Retain can remove or roll a segment.
func (l *Log) next(firstOfActive int64) (int64, error) {
	for _, s := range l.sealed() {
		if last, err := l.lastOf(s); last != unknownMs || err != nil {
			return last, err
		}
	}
	if firstOfActive != unknownMs {
		return firstOfActive, nil
	}
	return NeverMs, nil
}

// sealed returns the sealed segments as they are now.
func (l *Log) sealed() []*segment {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.segs) == 0 {
		return nil
	}
	return append([]*segment(nil), l.segs[:len(l.segs)-1]...)
}

// removeExpired removes the sealed segments whose last record is older than the cutoff. A segment
// without a readable record is removed together with its successor.
func (l *Log) removeExpired(cutoff int64, r *Retained) error {
	n, newest := 0, int64(unknownMs)
	for i, s := range l.sealed() {
		last, err := l.lastOf(s)
		if err != nil {
			return err
		}
		if last == unknownMs {
			continue
		}
		if last >= cutoff || !l.neverResent(s) {
			break
		}
		n, newest = i+1, last
	}
	if n == 0 {
		return nil
	}
	v := l.detach(n, newest)
	r.Segments += v.Segments
	r.Records += v.Records
	r.Bytes += v.Bytes
	l.opt.Event(v)
	l.env.Point("segment: segments removed, files still there")
	return l.unlink()
}

// detach takes the n oldest segments out of the log. From then on no read finds them.
func (l *Log) detach(n int, lastMs int64) Removed {
	l.mu.Lock()
	v := Removed{Segments: n, Oldest: l.segs[n].base, LastMs: lastMs}
	v.Records = v.Oldest - l.oldest.Load()
	var files []vfs.File
	for _, s := range l.segs[:n] {
		v.Bytes += s.size
		s.warm(l.env)
		s.gone = true
		l.doomed = append(l.doomed, s.base)
		if f := s.abandonedLocked(); f != nil {
			files = append(files, f)
		}
	}
	l.segs = append([]*segment(nil), l.segs[n:]...)
	kept := l.hot[:0]
	for _, s := range l.hot {
		if !s.gone {
			kept = append(kept, s)
		}
	}
	clear(l.hot[len(kept):])
	l.hot = kept
	l.cache.dropBelow(v.Oldest)
	l.oldest.Store(v.Oldest)
	l.mu.Unlock()
	closeAll(files)
	return v
}

// unlink removes the files of detached segments, after the new oldest offset is durable in the
// bounds. It continues where an earlier call failed, and always in order, so that a crash leaves a
// contiguous log.
func (l *Log) unlink() error {
	if len(l.doomed) > 0 {
		if err := l.nameLast(); err != nil {
			return err
		}
		if err := l.raise(); err != nil {
			return err
		}
		l.env.Point("segment: oldest offset raised, files still there")
	}
	for len(l.doomed) > 0 {
		if err := l.unlinkOne(l.doomed[0]); err != nil {
			return err
		}
		l.doomed = l.doomed[1:]
	}
	l.doomed = nil
	return nil
}

// nameLast makes the name of the only remaining segment durable if that is empty. If an open found
// the segment, the sync of its name may have failed. After a power failure no segment might be
// left, while the bounds still promise one.
func (l *Log) nameLast() error {
	l.mu.Lock()
	last := l.segs[len(l.segs)-1]
	found := len(l.segs) == 1 && last.size == 0 && !last.named
	l.mu.Unlock()
	if !found {
		return nil
	}
	return l.roll(unknownMs)
}

func (l *Log) raise() error {
	l.naming.Lock()
	defer l.naming.Unlock()
	return l.bounds.raise(l.oldest.Load())
}

// unlinkOne removes the files of one segment durably.
func (l *Log) unlinkOne(base int64) error {
	l.naming.Lock()
	defer l.naming.Unlock()
	for _, name := range []string{indexName(base), fileName(base)} {
		if err := l.dir.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	l.env.Point("segment: unlinked, not synced")
	return l.dir.Sync()
}

// neverResent reports whether no record of a sealed segment can be sent again. lastOf must have
// read the segment's end.
func (l *Log) neverResent(s *segment) bool {
	if l.opt.MayResend == nil {
		return true
	}
	l.mu.Lock()
	sources := s.sources
	l.mu.Unlock()
	for _, c := range sources {
		if l.opt.MayResend(c) {
			return false
		}
	}
	return true
}
