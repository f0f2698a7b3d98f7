package inspect

import (
	"fmt"
	"io"

	"narad/env/vfs"
	"narad/segment"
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
	// padding is the number of bytes at the end that read as zeros; see freezePadding.
	padding int64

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

// freezePadding makes the zeros at the end of the newest segment stay zeros for this source. A
// running server overwrites them, and a scan that met zeros and then a frame would report a gap.
func (s *source) freezePadding() {
	if end, err := segment.DataEnd(s.file, 0, s.size); err == nil { // or the scan reports it
		s.padding = s.size - end
	}
}

// ReadAt implements io.ReaderAt for bytes below s.size. It bypasses the window.
func (s *source) ReadAt(b []byte, off int64) (n int, err error) {
	data := min(max(s.size-s.padding-off, 0), int64(len(b)))
	if data > 0 {
		n, err = s.file.ReadAt(b[:data], off)
	}
	s.meter.advance(off + int64(n))
	switch {
	case int64(n) == data:
		clear(b[n:])
		return len(b), nil
	case err == io.EOF:
		return n, err
	}
	return n, &readError{off + int64(n), err}
}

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
	got, err := s.ReadAt(s.window[:want], off)
	s.window = s.window[:got]
	if err != io.EOF && got < n {
		return err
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
