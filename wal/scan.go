package wal

import (
	"errors"
	"io"

	"narad/env/vfs"
	"narad/internal/record"
)

// minBuffer is a scanner's minimum buffer size.
const minBuffer = 4 << 10

// scanner is a buffered frame reader.
type scanner struct {
	file  vfs.File
	chunk int    // bytes to read at once
	end   int64  // offset at which to stop
	base  int64  // offset of buf[0]
	buf   []byte // bytes read so far
	pos   int    // index in buf of the next frame
}

// reset positions the scanner at offset in file.
func (s *scanner) reset(file vfs.File, offset, end int64) {
	s.file = file
	s.base = offset
	s.end = end
	s.buf = s.buf[:0]
	s.pos = 0
}

// skipTo moves to another offset in the same file.
func (s *scanner) skipTo(offset int64) { s.reset(s.file, offset, s.end) }

// offset returns the file offset of the next frame.
func (s *scanner) offset() int64 { return s.base + int64(s.pos) }

// next returns the next frame, which must have sequence number seq, and its payload. Both are valid
// until the next call. It returns io.EOF at the end. If the frame is invalid, it returns the reason
// in damage and does not advance.
func (s *scanner) next(seq uint64) (frame, payload []byte, damage, err error) {
	for {
		payload, n, damage := record.ParseWALFrame(s.buf[s.pos:], seq)
		if damage == nil {
			frame = s.buf[s.pos : s.pos+n]
			s.pos += n
			return frame, payload, nil, nil
		}

		// The frame is invalid or not fully buffered. Only a short frame is worth another read.
		if s.base+int64(len(s.buf)) >= s.end {
			if s.pos == len(s.buf) {
				return nil, nil, nil, io.EOF
			}
			return nil, nil, damage, nil
		}
		if !errors.Is(damage, record.ErrShort) {
			return nil, nil, damage, nil
		}
		if err := s.fill(); err != nil {
			return nil, nil, nil, err
		}
	}
}

// buffered returns the next payload if its frame is fully buffered and valid.
func (s *scanner) buffered(seq uint64) (payload []byte, ok bool) {
	payload, n, damage := record.ParseWALFrame(s.buf[s.pos:], seq)
	if damage != nil {
		return nil, false
	}
	s.pos += n
	return payload, true
}

// fill reads enough for the next frame and at least one chunk, but never past end.
//
// It returns io.ErrUnexpectedEOF if the file is shorter than end.
func (s *scanner) fill() error {
	rest := s.buf[s.pos:]
	need := record.WALHeaderSize
	if h, err := record.ParseWALHeader(rest); err == nil {
		need = h.Size()
	}
	s.base += int64(s.pos)
	s.pos = 0
	left := s.end - s.base
	size := int(min(int64(max(s.chunk, need)), max(left, minBuffer)))

	// Move the unread bytes to the front. A buffer that grew for one large frame is not kept.
	tooSmall := size > cap(s.buf)
	oversized := size <= s.chunk && cap(s.buf) > 8*s.chunk
	if tooSmall || oversized {
		s.buf = append(make([]byte, 0, size), rest...)
	} else {
		s.buf = append(s.buf[:0], rest...)
	}

	have := len(s.buf)
	want := int(min(int64(cap(s.buf)), left))
	n, err := s.file.ReadAt(s.buf[have:want], s.base+int64(have))
	s.buf = s.buf[:have+n]
	if have+n == want && err == io.EOF {
		return nil
	}
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}
