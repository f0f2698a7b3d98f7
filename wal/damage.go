package wal

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"strings"

	"narad/env/vfs"
	"narad/internal/record"
)

// Damage to synced bytes costs only the records that it hit. Open passes over them and names them
// in a [Damaged] event. It copies the bytes of records that were not done into a file of their own.
// All other records stay readable.
//
// Open refuses a log only where going on could cost more than the damage did:
//
//   - A segment is missing, or ends between two frames before the next one begins: the file may be
//     somewhere else. To go on without it, an operator makes an empty file with the name that the
//     error gives.
//   - The checkpoint is beyond the end of the log: one of the two is wrong, and trusting the wrong
//     one loses messages.
//   - Two segments hold the same numbers, or a file has nearly the name of a segment.
//   - A record at the end, which may never have been synced, contains frames that a client may have
//     made up.
//   - So many places behind the damage look like frames that the search for the next one was given
//     up.

const (
	lostSuffix = ".lost"
	// lostMost bounds the number of records in one damaged place. A larger gap means that the files
	// do not belong together.
	lostMost = 1 << 26
)

// IsLost reports whether a file of a log's directory holds damaged bytes: see [Damaged].
func IsLost(name string) bool { return strings.HasSuffix(name, lostSuffix) }

// hole is a damaged place in a segment: its bytes, and the numbers of its records.
type hole struct {
	first, next uint64
	from, to    int64
	cause       error
}

// pass adds a damaged place at the known end of the segment.
func (s *segment) pass(h hole) {
	s.addHole(h)
	s.next, s.size = h.next, h.to
}

// addHole notes a damaged place. Whoever calls it has the log to itself, or holds its mutex.
func (s *segment) addHole(h hole) {
	holes := append(slices.Clone(s.damaged()), h)
	slices.SortFunc(holes, func(a, b hole) int { return cmp.Compare(a.first, b.first) })
	s.holes.Store(&holes)
}

// damaged returns the damaged places that are known, ascending. The slice must not be changed.
func (s *segment) damaged() []hole {
	if holes := s.holes.Load(); holes != nil {
		return *holes
	}
	return nil
}

// holeAt returns the damaged place that held a record.
func (s *segment) holeAt(seq uint64) (h hole, ok bool) {
	for _, h := range s.damaged() {
		if h.first <= seq && seq < h.next {
			return h, true
		}
	}
	return hole{}, false
}

// run is a row of whole frames.
type run struct {
	at          int // of the first one
	first, next uint64
}

// resume finds the place behind a damaged frame where the log continues: the first whole frame with
// a fitting number below limit.
//
// A producer can put whole frames into a payload. So resume prefers the frame with the very next
// number if it starts where the damaged frame ended, by its length or by its checksum. Damage to
// one byte of the damaged frame leaves one of the two intact.
func (s *frameSearch) resume(limit uint64) (best run, ok bool) {
	end := s.frameEnd()
	for at := s.magic(minFrame); at >= 0 && s.budget >= 0; {
		if !s.isFrame(at, min(s.seq+uint64(at/minFrame), limit-1)) {
			at = s.magic(at + 1)
			continue
		}
		r, next := s.runFrom(at)
		if r.first == s.seq+1 && end(at) {
			return r, true
		}
		if !ok {
			best, ok = r, true
		}
		at = s.magic(next)
	}
	return best, ok
}

// frameEnd returns a function that reports whether the damaged frame ended at a place, by its
// length or its checksum. Call that function with ascending places.
func (s *frameSearch) frameEnd() func(at int) bool {
	if len(s.rest) < record.WALHeaderSize {
		return func(int) bool { return false }
	}
	length, want := binary.BigEndian.Uint32(s.rest[4:]), binary.BigEndian.Uint32(s.rest[16:])
	sum, summed := uint32(0), record.WALHeaderSize
	return func(at int) bool {
		sum = crc32.Update(sum, crc32.IEEETable, s.rest[summed:at])
		summed = at
		return at == record.WALHeaderSize+int(length) || sum == want
	}
}

// runFrom follows the whole frames from a place on.
func (s *frameSearch) runFrom(at int) (r run, end int) {
	h, _ := record.ParseWALHeader(s.rest[at:])
	r = run{at: at, first: h.Sequence, next: h.Sequence}
	for end = at; ; r.next++ {
		_, n, err := record.ParseWALFrame(s.rest[end:], r.next)
		if err != nil {
			return r, end
		}
		end += n
	}
}

// findHole measures the damage that begins at the known end of seg. rest is the bytes from there
// on, of which at most written were written. The records below end are known to have been in the
// log; in the last segment there may be more.
func findHole(seg *segment, rest []byte, written int64, end uint64, last bool, damage error) (hole, error) {
	h := hole{first: seg.next, next: end, from: seg.size, to: seg.size + written, cause: damage}
	limit := end
	if last {
		limit = ^uint64(0)
	}
	search := &frameSearch{rest: rest, seq: seg.next, budget: searchBudget}
	r, found := search.resume(limit)
	header, err := record.ParseWALHeader(rest)
	switch {
	case search.budget < 0:
		return h, &CorruptError{File: seg.name(), Offset: seg.size, Cause: fmt.Errorf("%w: %w", errUndecided, damage)}
	case found:
		h.next, h.to = r.first, seg.size+int64(r.at)
	case last && err == nil && header.Size() <= len(rest):
		// the bytes behind it are judged separately
		h.next, h.to = seg.next+1, seg.size+int64(header.Size())
	}
	h.next = max(h.next, seg.next)
	if lost := h.next - h.first; lost > lostMost {
		return h, &CorruptError{File: seg.name(), Offset: seg.size, Cause: fmt.Errorf("%w: %d records cannot have been here", errChain, lost)}
	}
	return h, nil
}

// goBehind begins a new segment with record next; missing records below next count as lost with the
// segment before it. Without a new file, damage at the end of a segment could not be distinguished
// from records that are written behind it.
func (l *Log) goBehind(inv *inventory, next uint64) error {
	seg := newSegment(next)
	file, err := l.dir.Create(seg.name())
	if err != nil {
		return err
	}
	l.tail.file.Close()
	l.tail.file, l.tail.seg = file, seg
	inv.segments = append(inv.segments, seg)
	l.segments = inv.segments
	return nil
}

// readRest returns size bytes from the known end of the segment on, or fewer if the file ends.
func readRest(file vfs.File, seg *segment, size int64) ([]byte, error) {
	b := make([]byte, size)
	n, err := file.ReadAt(b, seg.size)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("read the damaged part of %s: %w", seg.name(), err)
	}
	return b[:n], nil
}

// reportDamage reports every damaged place that Open has passed over. It copies the bytes of
// records that were not done, because the segment is removed once its other records are done.
func (l *Log) reportDamage(inv *inventory) {
	for _, seg := range inv.segments[inv.firstRequired:] {
		for _, h := range seg.damaged() {
			l.reportHole(seg, h, inv.point)
		}
	}
}

// reportHole reports one damaged place. The records below point were done.
func (l *Log) reportHole(seg *segment, h hole, point uint64) {
	e := Damaged{File: seg.name(), Offset: h.from, Bytes: h.to - h.from, First: h.first, Next: h.next, Cause: h.cause}
	if from := max(h.first, point); from < h.next {
		e.Lost = h.next - from
		e.Kept, e.Err = l.keep(seg, h)
	}
	l.event(e)
}

// passOver handles a durable record that was damaged after Open as Open would: it reports the
// damaged place and keeps its bytes. Then all readers skip that place. The reader stands at record
// seq. After a nil error it must look there again: a second read may have found the record whole.
func (r *Reader) passOver(seq uint64, damage error) error {
	l, seg, at := r.log, r.seg, r.scan.offset()
	if l.isReplaced(seg, r.file) {
		return l.missing(seg)
	}
	l.mu.Lock()
	next, size := seg.next, seg.size
	l.mu.Unlock()
	known := &segment{file: seg.file, first: seg.first, next: seq, size: at}
	rest, err := readRest(r.file, known, size-at)
	if err != nil {
		return err
	}
	if _, _, err := record.ParseWALFrame(rest, seq); err == nil {
		r.scan.skipTo(at)
		return nil
	}
	h, err := findHole(known, rest, size-at, next, false, damage)
	if l.isRemoved(seg) {
		return ErrCompacted // the log may have given the file another use
	}
	if err != nil {
		return err
	}
	l.mu.Lock()
	_, reported := seg.holeAt(seq) // by another reader
	if !reported {
		seg.addHole(h)
	}
	l.mu.Unlock()
	if !reported {
		point, _ := l.Checkpoint()
		l.reportHole(seg, h, point)
	}
	return nil
}

// keep copies a damaged place durably into a file of its own.
func (l *Log) keep(seg *segment, h hole) (name string, err error) {
	if h.from == h.to {
		return "", nil
	}
	file, err := l.dir.Open(seg.name())
	if err != nil {
		return "", err
	}
	defer file.Close()
	b := make([]byte, h.to-h.from)
	if _, err := file.ReadAt(b, h.from); err != nil && !errors.Is(err, io.EOF) {
		return "", err
	}
	name = fmt.Sprintf("%0*d%s", segmentDigits, h.first, lostSuffix)
	return name, vfs.ReplaceFile(l.dir, name, b)
}
