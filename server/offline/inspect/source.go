package inspect

import (
	"fmt"
	"io"

	"narad/env/vfs"
)

// windowBytes is the read size. windowKept is the largest buffer retained after a large frame.
const (
	windowBytes = 256 << 10
	windowKept  = 1 << 20
)

// source reads a file through a window.
type source struct {
	file  vfs.File
	size  int64 // number of bytes to read
	meter *meter

	window []byte
	start  int64 // file offset of window[0]
}

// readError is an I/O error with its position in the file.
type readError struct {
	offset int64
	cause  error
}

func (e *readError) Error() string { return fmt.Sprintf("read at byte %d: %v", e.offset, e.cause) }

func (e *readError) Unwrap() error { return e.cause }

// at returns n bytes starting at off, or fewer at the end of the file. They are valid until the
// next call.
func (s *source) at(off int64, n int) ([]byte, error) {
	n = int(min(int64(n), s.size-off))
	if n <= 0 {
		return nil, nil
	}
	if off < s.start || off+int64(n) > s.windowEnd() {
		if err := s.fill(off, n); err != nil {
			return nil, err
		}
	}
	b := s.window[off-s.start:]
	return b[:min(n, len(b))], nil
}

// some returns the rest of the window from off: at least n bytes, unless the file ends first.
func (s *source) some(off int64, n int) ([]byte, error) {
	if _, err := s.at(off, n); err != nil {
		return nil, err
	}
	if off < s.start || off >= s.windowEnd() {
		return nil, nil // the file ends before off
	}
	return s.window[off-s.start:], nil
}

func (s *source) windowEnd() int64 { return s.start + int64(len(s.window)) }

// fill moves the window to off. It reads ahead, but fails only if one of the first n bytes cannot
// be read, so that a bad sector does not hide the intact frames before it.
func (s *source) fill(off int64, n int) error {
	want := int(min(int64(max(n, windowBytes)), s.size-off))
	oversized := cap(s.window) > windowKept && want <= windowBytes
	if cap(s.window) < want || oversized {
		s.window = make([]byte, want)
	}

	s.start = off
	got, err := s.file.ReadAt(s.window[:want], off)
	s.window = s.window[:got]
	s.meter.advance(off + int64(got))
	if err != nil && err != io.EOF && got < n {
		return &readError{off + int64(got), err}
	}
	return nil
}

// meter counts bytes read for progress reporting.
type meter struct {
	report   func(done, total int64, file string)
	total    int64  // bytes of all files
	before   int64  // bytes of the files before this one
	file     string // the current file
	size     int64  // of the current file
	reported int64  // done, as of the last report
}

// progressInterval is the number of bytes between progress reports.
const progressInterval = 4 << 20

func (m *meter) begin(file string, size int64) { m.file, m.size = file, size }

// advance records the read position. Bytes reread around damage are not counted twice.
func (m *meter) advance(to int64) {
	done := m.before + min(to, m.size)
	if m.report != nil && done >= m.reported+progressInterval {
		m.reported = done
		m.report(done, max(done, m.total), m.file)
	}
}

func (m *meter) end() {
	m.before += m.size
	m.size = 0
}
