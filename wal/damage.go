package wal

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"slices"
	"strings"

	"narad/env/vfs"
	"narad/internal/record"
)

// Corruption of synced data loses only the records it touches. Open skips them, reports them in a
// [Damaged] event, and quarantines the bytes of any unprocessed ones in a separate file. All other
// records remain readable.
//
// Open rejects a log only when continuing could lose more than the corruption did:
//
//   - A segment is missing, or ends on a frame boundary short of its successor. The file may exist
//     elsewhere. To continue without it, "narad repair" creates an empty file in its place.
//   - The checkpoint is past the end of the log. One of the two is wrong, and trusting the wrong
//     one loses messages.
//   - Two segments overlap, or a file has the segment suffix but a malformed name.
//   - A final record that may never have been synced contains frames a client could have forged.
//   - The search for the next valid frame exhausted its budget.

const (
	lostSuffix = ".lost"
	// maxLostRecords bounds the number of records in one corrupt range. A larger gap means that the
	// files belong to different logs.
	maxLostRecords = 1 << 26
)

// IsLost reports whether name is a file of quarantined bytes in a log's directory. See [Damaged].
func IsLost(name string) bool { return strings.HasSuffix(name, lostSuffix) }

// hole is a corrupt range of a segment: records [first, next) in bytes [from, to).
type hole struct {
	first, next uint64
	from, to    int64
	cause       error
}

// skipHole extends the segment over a hole at its current end.
func (s *segment) skipHole(h hole) {
	s.addHole(h)
	s.next = h.next
	s.size = h.to
}

// addHole records a hole. The caller must hold Log.mu or have exclusive access to the log.
//
// The slice is copied because readers use it without the lock.
func (s *segment) addHole(h hole) {
	holes := append(slices.Clone(s.damaged()), h)
	slices.SortFunc(holes, func(a, b hole) int { return cmp.Compare(a.first, b.first) })
	s.holes.Store(&holes)
}

// damaged returns the known holes in ascending order. The slice must not be modified.
func (s *segment) damaged() []hole {
	if holes := s.holes.Load(); holes != nil {
		return *holes
	}
	return nil
}

// holeAt returns the hole that contains record seq.
func (s *segment) holeAt(seq uint64) (h hole, ok bool) {
	for _, h := range s.damaged() {
		if h.first <= seq && seq < h.next {
			return h, true
		}
	}
	return hole{}, false
}

// run is a sequence of consecutive valid frames.
type run struct {
	at          int // offset of the first frame
	first, next uint64
}

// resume finds where the log continues after a corrupt frame: the first valid frame with a
// plausible sequence number below limit.
//
// A producer can embed valid frames in a payload, so resume prefers a frame that has the very next
// sequence number and starts where the corrupt frame's length or checksum says it ended.
// Single-byte corruption leaves at least one of the two intact.
func (s *frameSearch) resume(limit uint64) (best run, ok bool) {
	endsAt := s.frameEnd()
	for at := s.magic(minFrame); at >= 0 && s.budget >= 0; {
		if !s.isFrame(at, min(s.highestAt(at), limit-1)) {
			at = s.magic(at + 1)
			continue
		}
		r, next := s.runFrom(at)
		if r.first == s.seq+1 && endsAt(at) {
			return r, true
		}
		// The fallback is the first plausible run. But no checksum covers a sequence number, so
		// that of a lone frame is not believed if the frames after it contradict it.
		contradicted := best.next == best.first+1 && r.first <= best.first
		if !ok || contradicted {
			best, ok = r, true
		}
		at = s.magic(next)
	}
	return best, ok
}

// frameEnd returns a function that reports whether the corrupt frame ends at an offset, judging by
// its length or its checksum. The function must be called with ascending offsets.
func (s *frameSearch) frameEnd() func(at int) bool {
	if len(s.rest) < record.WALHeaderSize {
		return func(int) bool { return false }
	}
	// The header is read field by field, because it may be too corrupt to parse.
	length := binary.BigEndian.Uint32(s.rest[4:])
	want := record.WALHeaderChecksum(s.rest)

	var sum uint32
	summed := record.WALHeaderSize // sum covers the payload up to here
	return func(at int) bool {
		sum = crc32.Update(sum, crc32.IEEETable, s.rest[summed:at])
		summed = at
		return at == record.WALHeaderSize+int(length) || sum == want
	}
}

// runFrom returns the run of valid frames that starts at the given offset.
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

// findHole determines the extent of the corruption at the current end of seg. rest holds the bytes
// from there on, of which at most written were ever written. Records below end are known to have
// existed; the last segment may hold more.
func findHole(seg *segment, rest []byte, written int64, end uint64, last bool, damage error) (hole, error) {
	h := hole{first: seg.next, next: end, from: seg.size, to: seg.size + written, cause: damage}
	limit := end
	if last {
		limit = math.MaxUint64
	}

	search := &frameSearch{rest: rest, seq: seg.next, budget: searchBudget}
	r, found := search.resume(limit)
	header, err := record.ParseWALHeader(rest)
	endsLog := last && err == nil && header.Size() == len(dataOf(rest, written))
	if endsLog && !search.lengthDisproved(header) {
		found = false // the corrupt frame is the last one, so any others are in its payload
	}
	switch {
	case search.budget < 0:
		return h, seg.corruptAtEnd(fmt.Errorf("%w: %w", errUndecided, damage))
	case found:
		h.next = r.first
		h.to = seg.size + int64(r.at)
	case last && err == nil && header.Size() <= len(rest):
		// The bytes after this frame are examined separately.
		h.next = seg.next + 1
		h.to = seg.size + int64(header.Size())
	}

	h.next = max(h.next, seg.next)
	if lost := h.next - h.first; lost > maxLostRecords {
		return h, seg.corruptAtEnd(fmt.Errorf("%w: implausible gap of %d records", errChain, lost))
	}
	return h, nil
}

// corruptAtEnd returns the error for corruption that follows the frames scanned so far.
func (s *segment) corruptAtEnd(cause error) error {
	return &CorruptError{File: s.name(), Offset: s.size, Cause: cause}
}

// startSegmentAt starts a new segment at record next. Any missing records below next count as lost
// from the previous segment. Appending to that segment instead would leave its corrupt end
// indistinguishable from the records written after it.
func (l *Log) startSegmentAt(inv *inventory, next uint64) error {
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

// readRest reads up to size bytes from the current end of seg.
func readRest(file vfs.File, seg *segment, size int64) ([]byte, error) {
	b := make([]byte, size)
	n, err := file.ReadAt(b, seg.size)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("read corrupt range of %s: %w", seg.name(), err)
	}
	return b[:n], nil
}

// reportDamage reports every hole that Open skipped. Unprocessed bytes are quarantined, because the
// segment will be removed once its remaining records are processed.
func (l *Log) reportDamage(inv *inventory) {
	for _, seg := range inv.segments[inv.firstRequired:] {
		for _, h := range seg.damaged() {
			l.reportHole(seg, h, inv.point)
		}
	}
}

// describe returns the event for a hole in seg. Records below point were already processed.
func (h hole) describe(seg *segment, point uint64) Damaged {
	return Damaged{
		File:   seg.name(),
		Offset: h.from,
		Bytes:  h.to - h.from,
		First:  h.first,
		Next:   h.next,
		Lost:   h.next - min(max(h.first, point), h.next),
		Cause:  h.cause,
	}
}

// reportHole reports one hole, and quarantines it if it has unprocessed records.
func (l *Log) reportHole(seg *segment, h hole, point uint64) {
	e := h.describe(seg, point)
	if e.Lost > 0 {
		e.Kept, e.Err = l.quarantine(seg, h)
	}
	l.event(e)
}

// skipCorrupt handles corruption that appeared at record seq after Open, as Open would have: it
// reports and quarantines the range, and all readers skip it from then on. On a nil error the
// caller must retry seq, because a second read may have found the record intact.
func (r *Reader) skipCorrupt(seq uint64, damage error) error {
	l, seg, at := r.log, r.seg, r.scan.offset()
	if l.isReplaced(seg, r.file) {
		return l.missing(seg)
	}
	l.mu.Lock()
	next, size := seg.next, seg.size
	l.mu.Unlock()

	// findHole expects a segment that ends at the corruption, as it does during recovery.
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
		return ErrCompacted // the file may have been recycled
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

// quarantine durably copies the bytes of a hole to a separate file.
func (l *Log) quarantine(seg *segment, h hole) (name string, err error) {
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
