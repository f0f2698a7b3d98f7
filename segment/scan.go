package segment

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"

	"narad/env/vfs"
	"narad/internal/record"
	"narad/internal/zeroed"
)

// scanned is a frame that a scan accepted.
type scanned struct {
	at int64
	record.FrameHeader
}

func (f scanned) endAt() int64 { return f.at + f.Size() }

// follows reports whether f starts where previous ends. previous may be nil.
func (f scanned) follows(previous *scanned) bool { return previous != nil && previous.endAt() == f.at }

// copyTo copies f into dst, allocating it if nil, and returns it. Taking the address of f instead
// would allocate for every frame of a scan.
func (f scanned) copyTo(dst *scanned) *scanned {
	if dst == nil {
		dst = new(scanned)
	}
	*dst = f
	return dst
}

// noLimit is the scanner.limit of the newest segment, which has no successor.
const noLimit = math.MaxInt64

// scanner reads the frames of a segment file sequentially through a fixed-size window, so its
// memory use is independent of frame size.
type scanner struct {
	file  io.ReaderAt
	name  string // file name, for errors
	size  int64  // bytes to scan
	limit int64  // upper bound on offsets: the successor's base, or noLimit
	// sums verifies every checksum. Otherwise checksums are verified only where the chain of
	// headers breaks.
	sums bool
	// recorded is where the bounds say that the newest segment ends, or 0.
	recorded int64

	window []byte
	start  int64 // position of the window

	hashed    int64 // bytes of candidate frames checksummed by searches
	exhausted bool  // a search gave up
}

// isNewest reports whether the file is the newest segment, the only one that can have a torn tail.
func (s *scanner) isNewest() bool { return s.limit == noLimit }

// minSearchBudget is the search budget for small files.
const minSearchBudget = 64 << 20

// searchBudget bounds the bytes that one scan's searches may checksum. Only data crafted to look
// like many long frames can exhaust it.
func (s *scanner) searchBudget() int64 { return max(4*s.size, minSearchBudget) }

const (
	windowBytes = 128 << 10
	// maxFrameRecords bounds the number of offsets that one corrupt frame can have held.
	maxFrameRecords = record.MaxFrame / 4
)

// scan reads the file from the start, expecting offset base, and calls keep for each frame whose
// offset continues the chain. Where the chain breaks, it searches for the next intact frame by
// magic and checksum, and reports the range in between as damage. After an error, the plan covers
// the bytes before it.
func (s *scanner) scan(base int64, keep func(scanned)) (Plan, error) {
	return s.scanFrom(IndexEntry{Offset: base}, keep)
}

// scanFrom is like scan, but begins with the frame at start.
func (s *scanner) scanFrom(start IndexEntry, keep func(scanned)) (Plan, error) {
	var pending scanned // accepted on its header alone; not yet passed to keep
	hasPending := false
	flush := func() {
		if hasPending {
			keep(pending)
			hasPending = false
		}
	}
	p := Plan{End: start.At, Next: start.Offset}
	for {
		f, cause, err := s.frameAt(p.End, p.Next)
		if s.sums && cause != nil && err == nil {
			// The fault may have been in the read (G7), and a bad last frame is truncated.
			s.window = s.window[:0]
			f, cause, err = s.frameAt(p.End, p.Next)
		}
		if err != nil {
			return p, err
		}
		if cause == nil {
			flush()
			pending, hasPending = f, true
			p.End, p.Next = f.endAt(), f.Next()
			continue
		}
		hasAllOffsets := s.isNewest() || p.Next == s.limit
		if p.End == s.size && hasAllOffsets {
			flush()
			return p, nil
		}

		// The chain is broken. Find where the corruption starts.
		if s.isNewest() {
			if err := s.misplaced(f, cause); err != nil {
				flush()
				return p, err
			}
		}
		d := Damage{At: p.End, From: p.Next, Cause: cause}
		if hasPending && !s.sums {
			// The header that led here was not verified, and may itself be corrupt.
			intact, err := s.intact(pending)
			if err != nil {
				return p, err
			}
			if !intact {
				d = Damage{At: pending.at, From: pending.Base, Cause: record.ErrChecksum}
				p.End, p.Next = d.At, d.From
				hasPending = false
			}
		}
		flush()

		// Find where it ends.
		f, found, err := s.search(d.At, d.From)
		if err != nil {
			return p, err
		}
		if s.exhausted && s.isNewest() { // truncating could lose frames
			return p, &DamageError{File: s.name, At: d.At, Cause: errUndecided}
		}
		if !found {
			return s.endInDamage(p, d)
		}
		d.Size, d.To = f.at-d.At, f.Base
		p.Damage = append(p.Damage, d)
		keep(f)
		p.End, p.Next = f.endAt(), f.Next()
	}
}

// endInDamage completes the plan of a scan that found no intact frame after the start of d.
func (s *scanner) endInDamage(p Plan, d Damage) (Plan, error) {
	if !s.isNewest() {
		d.Size, d.To = s.size-d.At, s.limit // every offset up to the successor's base existed
		p.Damage = append(p.Damage, d)
		return p, nil
	}
	offsets, end, err := damagedTail(s.file, d.At, d.From, s.size, s.recorded)
	if err != nil {
		return p, err
	}
	// The lost offsets may have been visible, so they must not be reassigned (G2).
	d.Size, d.To = end-d.At, d.From+offsets
	if d.Size > 0 || offsets > 0 {
		p.Damage = append(p.Damage, d)
	}
	p.End, p.Next = end, d.To
	return p, nil
}

// damagedTail judges the bytes after the last intact frame of the newest segment. They begin at
// byte at of a file of the given size, where offset from is expected. recorded is the end in the
// log's bounds, or 0. The bytes up to end are damage, which stays in the file and has cost that
// many offsets. The rest is a torn write, which [Open] truncates.
func damagedTail(file io.ReaderAt, at, from, size, recorded int64) (offsets, end int64, err error) {
	s := scanner{file: file, size: size, limit: noLimit}
	unreadable, err := s.endsUnreadable(at)
	if err != nil {
		return 0, 0, err
	}
	if !unreadable {
		for end = at; ; {
			lost, frameEnd, err := rotten(file, end, from+offsets, size, recorded)
			if lost == 0 || err != nil {
				return offsets, end, err
			}
			offsets, end = offsets+lost, frameEnd
		}
	}

	// An unreadable page can hide any number of frames, so only the bounds can count them.
	next := max(from, recorded)
	f, cause, err := s.header(at)
	if err != nil {
		return 0, 0, err
	}
	if cause == nil && f.Base == from {
		header, err := s.read(at, record.FrameHeaderSize+fillerSlack)
		if err != nil {
			return 0, 0, err
		}
		if !vfs.HasFiller(header, at) { // or its count might be filler
			next = max(next, f.Next())
		}
	}
	end, err = DataEnd(file, at, size)
	return next - from, end, err
}

// fillerSlack is how far filler must reach beyond some bytes for vfs.HasFiller to find it in them.
const fillerSlack = 32

// endsUnreadable reports whether the bytes from a position on include a lost page (vfs D8), other
// than in the padding.
func (s *scanner) endsUnreadable(at int64) (bool, error) {
	header, err := s.read(at, record.FrameHeaderSize)
	if err != nil || zeroed.All(header) {
		return false, err
	}
	for ; at < s.size; at += vfs.PageSize - at%vfs.PageSize {
		b, err := s.read(at, fillerSlack)
		if err != nil || vfs.HasFiller(b, at) {
			return err == nil, err
		}
	}
	return false, nil
}

// rotten distinguishes bit rot from a torn write at the end of the newest segment. It
// returns the number of offsets lost to bit rot and the frame's end, or 0 if the frame is torn. The
// frame is expected at byte at of a file of the given size, starting with offset from.
//
// A torn frame either extends past the end of the file or has an unwritten sector. Such a sector
// reads as zeros, because the file was growing, padded or durably truncated (rules D1 and D5 in
// package vfs).
//
// A frame that is complete, has consistent lengths and fails its checksum was once intact and has
// since changed. If the lengths themselves are corrupt, the number of records is unknown and the
// frame counts as torn.
//
// One write can tear in two frames, so a frame with data after it is rotten only if it lies below
// recorded, the end in the log's bounds.
func rotten(file io.ReaderAt, at, from, size, recorded int64) (offsets, end int64, err error) {
	s := scanner{file: file, size: size, limit: noLimit}
	f, cause, err := s.header(at)
	if err != nil || cause != nil || f.Base != from {
		return 0, 0, err
	}
	if f.Next() > recorded {
		if last, err := s.isLast(f.endAt()); !last || err != nil {
			return 0, 0, err
		}
	}
	b := make([]byte, f.Size())
	if n, err := file.ReadAt(b, at); n < len(b) {
		return 0, 0, noEOF(err)
	}
	if zeroed.HasSector(b, at, len(b)) {
		return 0, 0, nil
	}
	if _, _, err := record.ParseDamagedFrame(b); err != nil {
		return 0, 0, nil
	}
	return f.Next() - from, f.endAt(), nil
}

// misplaced returns a DamageError if a frame in the newest segment is intact and at a frame
// boundary, but has the wrong offset. No crash produces that: the frame belongs to another file, or
// earlier frames are missing.
func (s *scanner) misplaced(f scanned, cause error) error {
	if !errors.Is(cause, record.ErrSequence) {
		return nil
	}
	intact, err := s.intact(f)
	if err == nil && intact {
		err = &DamageError{File: s.name, At: f.at, Cause: cause}
	}
	return err
}

// frameAt returns the frame at a byte position if it starts with offset next. Otherwise cause says
// why not.
func (s *scanner) frameAt(at, next int64) (f scanned, cause, err error) {
	f, cause, err = s.header(at)
	if cause != nil || err != nil {
		return f, cause, err
	}
	if f.Base != next {
		cause = fmt.Errorf("frame has offset %d, expected %d: %w", f.Base, next, record.ErrSequence)
		return f, cause, nil
	}
	if s.sums {
		intact, err := s.intact(f)
		if err != nil || !intact {
			return f, record.ErrChecksum, err
		}
	}
	return f, nil, nil
}

// header decodes the header at a position and checks that its frame fits the file and the limit.
func (s *scanner) header(at int64) (f scanned, cause, err error) {
	b, err := s.read(at, record.FrameHeaderSize)
	if err != nil {
		return f, nil, err
	}
	h, cause := record.ParseFrameHeader(b)
	if cause != nil {
		return f, cause, nil
	}
	f = scanned{at, h}
	if f.endAt() > s.size {
		cause = fmt.Errorf("frame of %d bytes, %d left: %w", h.Size(), s.size-at, record.ErrShort)
		return f, cause, nil
	}
	if h.Next() > s.limit {
		cause = fmt.Errorf("frame ends at offset %d, but the next segment starts at %d: %w",
			h.Next(), s.limit, record.ErrSequence)
		return f, cause, nil
	}
	return f, nil, nil
}

// intact verifies a frame's checksum, reading the frame in pieces.
func (s *scanner) intact(f scanned) (bool, error) {
	b, err := s.read(f.at, record.FrameHeaderSize)
	if err != nil || len(b) < record.FrameHeaderSize {
		return false, err
	}

	crc := record.HeaderFrameCRC(b)
	for at := f.at + record.FrameHeaderSize; at < f.endAt(); {
		b, err := s.buffered(at, 1)
		if err != nil || len(b) == 0 {
			return false, err
		}
		b = b[:min(int64(len(b)), f.endAt()-at)]
		crc = record.UpdateFrameCRC(crc, b)
		at += int64(len(b))
	}
	return crc == f.CRC, nil
}

// mayBeCompacted reports whether compaction wrote f, or f is too corrupt to tell. f may be nil.
func (s *scanner) mayBeCompacted(f *scanned) (_ bool, err error) {
	var b []byte
	switch {
	case f == nil:
		return false, nil
	case f.Size() <= windowBytes:
		b, err = s.read(f.at, int(f.Size()))
	default:
		b, err = readExtent(s.file, extent{at: f.at, endAt: f.endAt()})
	}
	frame, _, cause := record.ParseFrame(b)
	return cause != nil || frame.IsCompacted(), err
}

// search finds the first intact frame after the corruption at byte at, where offset from was
// expected.
//
// If the corrupt frame has no valid header, every magic is a candidate. But an uncompressed frame
// stores its length twice, so if its header has the expected offset and is self-consistent, search
// trusts it, provided that an intact frame or nothing follows. Otherwise a producer's payload in a
// torn last frame could be mistaken for a frame.
func (s *scanner) search(at, from int64) (scanned, bool, error) {
	b, err := s.read(at, record.FrameHeaderSize)
	if err != nil {
		return scanned{}, false, err
	}
	h, cause := record.ParseFrameHeader(b)
	if cause == nil && h.Codec == record.CodecNone && h.Base == from {
		end := at + h.Size()
		last := end == s.size
		if s.isNewest() { // it may be cut short, or followed by padding
			last, err = s.isLast(end)
		}
		if last || err != nil {
			return scanned{}, false, err
		}
		if f, found, err := s.candidate(end, at, from); err != nil || found {
			return f, found, err
		}
	}

	for next := at + 1; next < s.size && !s.exhausted; next++ {
		b, err := s.buffered(next, len(record.FrameMagic))
		if err != nil || len(b) == 0 { // the file may have shrunk since its size was taken
			return scanned{}, false, err
		}
		i := bytes.Index(b, record.FrameMagic[:])
		if i < 0 {
			next += int64(max(len(b)-2, 0)) // the magic may straddle the window's end
			continue
		}
		next += int64(i)
		if f, found, err := s.candidate(next, at, from); err != nil || found {
			return f, found, err
		}
	}
	return scanned{}, false, nil
}

// candidate returns the frame at byte next if it is intact and can plausibly follow the corruption.
func (s *scanner) candidate(next, at, from int64) (scanned, bool, error) {
	f, cause, err := s.header(next)
	if cause != nil || err != nil {
		return f, false, err
	}
	// The bytes in between bound the number of frames, and so of offsets, that can have been lost.
	maxFrames := (next - at) / record.FrameHeaderSize
	if f.Base < from || f.Base-from > maxFrames*maxFrameRecords {
		return f, false, nil
	}
	s.hashed += f.Size()
	if s.hashed > s.searchBudget() {
		s.exhausted = true
		return f, false, nil
	}
	intact, err := s.intact(f)
	return f, intact, err
}

// read returns n bytes at a position, or fewer at the end of the file. n must not exceed the window
// size. The slice is valid until the next call.
func (s *scanner) read(at int64, n int) ([]byte, error) {
	b, err := s.buffered(at, n)
	return b[:min(n, len(b))], err
}

// buffered returns the buffered bytes from a position onward: at least n, unless the file ends
// first.
func (s *scanner) buffered(at int64, n int) ([]byte, error) {
	n = int(min(int64(n), s.size-at))
	if n <= 0 {
		return nil, nil
	}
	if at < s.start || at+int64(n) > s.start+int64(len(s.window)) {
		if err := s.fill(at); err != nil {
			return nil, err
		}
	}
	return s.window[at-s.start:], nil
}

// fill moves the window so that it starts at the given position.
func (s *scanner) fill(at int64) error {
	want := int(min(windowBytes, s.size-at))
	if cap(s.window) < want {
		s.window = make([]byte, want)
	}
	s.start = at
	s.window = s.window[:want]
	n, err := s.file.ReadAt(s.window, at)
	if err != nil && !errors.Is(err, io.EOF) {
		s.window = s.window[:0]
		return err
	}
	s.window = s.window[:n]
	return nil
}
