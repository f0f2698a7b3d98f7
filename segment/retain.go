package segment

import (
	"errors"
	"fmt"
	"io/fs"
	"math"

	"narad/env/vfs"
	"narad/internal/invariant"
	"narad/internal/record"
)

// Retained reports what [Log.Retain] removed, and when it will next have work.
type Retained struct {
	Segments int
	Records  int64 // number of offsets removed
	Bytes    int64
	Oldest   int64 // lowest offset still in the log
	// Next is a commit time in Unix milliseconds. Barring new commits, Retain has nothing to do
	// until its cutoff exceeds Next. It is [NeverMs] if the log is empty.
	Next int64
}

// NeverMs is later than every commit time.
const NeverMs = math.MaxInt64

// Retain removes, oldest first, the segments whose records were all committed before cutoffMs, in
// Unix milliseconds on the log's wall clock. A record thus lives until the cutoff passes the last
// record in its segment, or longer if it may be resent (see [Options.MayResend]). So that a quiet
// log expires too, Retain seals the active segment once its first record is older than the cutoff.
// If every record is removed, an empty segment remains to preserve the next offset.
//
// Reading a removed offset returns a *[FloorError]; a concurrent read returns either that or the
// record. When Retain returns nil the removal is durable, and after an error the next call
// completes it. Retain returns [ErrClosed], a *[PoisonedError] or an I/O error.
//
// A new segment is durable before its predecessor is removed, so offsets never restart (G2). Files
// are unlinked oldest first, with a sync after each, so a crash leaves a contiguous suffix of the
// log. A crash before Retain returns may undo some of the removals.
func (l *Log) Retain(cutoffMs int64) (Retained, error) { return l.RetainUnless(cutoffMs, nil) }

// Keep reports whether a record below the offset end must stay, although it has expired.
type Keep func(end int64) (bool, error)

// RetainUnless is like [Log.Retain], but calls keep with the end of each expired segment, oldest
// first. If keep returns true, that segment and all later ones stay. If it fails, RetainUnless
// returns its error. keep may be nil. It may read the log, but must not close it.
func (l *Log) RetainUnless(cutoffMs int64, keep Keep) (Retained, error) {
	return l.remove(func(r *Retained) error { return l.retain(cutoffMs, keep, r) })
}

// remove runs do, which removes segments, while the log is open and no other removal runs.
func (l *Log) remove(do func(*Retained) error) (Retained, error) {
	l.retaining.Lock()
	defer l.retaining.Unlock()
	l.mu.Lock()
	if err := l.refuseLocked(); err != nil {
		l.mu.Unlock()
		return Retained{}, err
	}
	l.readers++ // make Close wait
	l.mu.Unlock()
	defer l.leave()

	var r Retained
	err := do(&r)
	r.Oldest = l.oldest.Load()
	if err != nil {
		return r, fmt.Errorf("segment: retain: %w", err)
	}
	return r, nil
}

// retain does the work of RetainUnless, and accumulates its results in r.
func (l *Log) retain(cutoff int64, keep Keep, r *Retained) error {
	// First complete a removal that an earlier call left unfinished.
	if err := l.unlink(); err != nil {
		return err
	}
	if err := l.removeExpired(cutoff, keep, r); err != nil {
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
		if err := l.removeExpired(cutoff, keep, r); err != nil {
			return err
		}
		first, err = l.firstOfActive() // there may have been concurrent commits
		if err != nil {
			return err
		}
	}
	r.Next, err = l.next(first)
	return err
}

// Expired is like [Log.Retain], but removes nothing. It returns the offset below which Retain would
// find the records old enough, and the commit time that a cutoff must pass to raise that offset.
func (l *Log) Expired(cutoffMs int64) (below, nextMs int64, _ error) {
	r, err := l.remove(func(*Retained) (err error) {
		below, nextMs, err = l.expired(cutoffMs)
		return err
	})
	return max(below, r.Oldest), nextMs, err
}

func (l *Log) expired(cutoff int64) (below, next int64, err error) {
	first, err := l.firstOfActive()
	if err == nil && first != unknownMs && first < cutoff {
		err = l.roll(cutoff)
	}
	if err != nil {
		return 0, 0, err
	}
	for _, s := range l.sealed() {
		last, err := l.lastOf(s)
		if err != nil || last >= cutoff {
			return below, last, err
		}
		if last != unknownMs {
			below = s.end
		}
	}
	if first, err = l.firstOfActive(); first == unknownMs {
		first = NeverMs
	}
	return below, first, err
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

// sealed returns a snapshot of the sealed segments.
func (l *Log) sealed() []*segment {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.segs) == 0 {
		return nil
	}
	return append([]*segment(nil), l.segs[:len(l.segs)-1]...)
}

// removeExpired removes the sealed segments whose last record is older than cutoff. A segment with
// no readable record is removed along with its successor.
func (l *Log) removeExpired(cutoff int64, keep Keep, r *Retained) error {
	n := 0                     // segments to remove
	newest := int64(unknownMs) // commit time of their last record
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
		if keep != nil {
			kept, err := keep(s.end)
			if err != nil {
				return err
			}
			if kept {
				break
			}
		}
		n = i + 1
		newest = last
	}
	if n == 0 {
		return nil
	}

	return l.finishRemoval(l.detach(n, newest), r)
}

// finishRemoval reports detached segments, adds them to r and deletes their files.
func (l *Log) finishRemoval(v Removed, r *Retained) error {
	r.Segments += v.Segments
	r.Records += v.Records
	r.Bytes += v.Bytes
	l.opt.Event(v)
	l.env.Point("segment: segments removed, files still there")
	return l.unlink()
}

// detach removes the n oldest segments from memory, making them unreachable to reads.
func (l *Log) detach(n int, lastMs int64) Removed {
	l.mu.Lock()
	v := Removed{Segments: n, Oldest: l.segs[n].base, LastMs: lastMs}
	v.Records = v.Oldest - l.oldest.Load()
	var files []vfs.File
	for _, s := range l.segs[:n] {
		v.Bytes += s.size
		s.warm(l.env)
		s.gone = true
		l.obsolete = append(l.obsolete, s.base)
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

	l.cache.dropRange(0, v.Oldest)
	l.oldest.Store(v.Oldest)
	if invariant.Enabled() {
		l.verifyLocked()
	}
	l.mu.Unlock()
	closeAll(files)
	return v
}

// unlink makes the new oldest offset durable and then deletes the files of detached segments. It
// resumes where a failed call left off, always in order, so that a crash leaves a contiguous log.
func (l *Log) unlink() error {
	if len(l.obsolete) == 0 {
		return nil
	}
	if err := l.raise(); err != nil {
		return err
	}
	l.env.Point("segment: oldest offset raised, files still there")
	for len(l.obsolete) > 0 {
		if err := l.unlinkOne(l.obsolete[0]); err != nil {
			return err
		}
		l.obsolete = l.obsolete[1:]
	}
	l.obsolete = nil
	return nil
}

// raise makes the current oldest offset durable in the bounds file.
func (l *Log) raise() error {
	l.naming.Lock()
	defer l.naming.Unlock()
	return l.bounds.raise(l.oldest.Load())
}

// unlinkOne durably deletes one segment's files.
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

// neverResent reports whether none of a sealed segment's records can be resent. lastOf must have
// been called for it.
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

// Peek returns what [Log.Retain] would report as [Retained.Next], without opening or modifying the
// log in dir. known is false if that cannot be determined without opening it.
func Peek(dir vfs.Dir) (next int64, known bool, err error) {
	entries, err := dir.List()
	if err != nil {
		return 0, false, fmt.Errorf("segment: peek: %w", err)
	}
	var segs []*segment
	for _, info := range entries {
		if base, ok := parseName(info.Name, fileSuffix); ok && !info.Dir {
			if n := len(segs); n > 0 {
				segs[n-1].end = base
			}
			segs = append(segs, &segment{base: base, end: base, size: info.Size})
		}
	}

	switch {
	case len(segs) == 0, len(segs) == 1 && segs[0].size == 0:
		return NeverMs, true, nil // the log is empty
	case len(segs) == 1:
		// The active segment is rolled when its first record expires.
		next, err = peekFirst(dir, segs[0])
	default:
		// A sealed segment is removed when its last record expires. readEnding uses only Log.dir.
		var e ending
		e, err = (&Log{dir: dir}).readEnding(segs[0])
		next = e.stamp
	}
	if err != nil {
		return 0, false, fmt.Errorf("segment: peek: %w", err)
	}
	return next, next != unknownMs, nil
}

// peekFirst returns the first commit time in a segment.
func peekFirst(dir vfs.Dir, s *segment) (int64, error) {
	file, err := dir.Open(s.name())
	if err != nil {
		return 0, err
	}
	defer file.Close()
	scan := scanner{file: file, size: s.size, limit: noLimit}
	f, cause, err := scan.frameAt(0, s.base)
	if err != nil || cause != nil {
		return unknownMs, err
	}
	b, err := readFrame(file, f)
	if err != nil {
		return 0, err
	}
	return firstStamp(b), nil
}

// firstStamp returns the commit time of the first readable record in a frame.
func firstStamp(frame []byte) int64 {
	f, _, err := record.ParseFrame(frame)
	if err != nil {
		return unknownMs
	}
	for _, b := range f.Records() {
		if r, err := record.ParseRecord(b); err == nil {
			return r.CommittedMs
		}
	}
	return unknownMs
}
