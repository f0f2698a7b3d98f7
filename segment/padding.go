package segment

import (
	"bytes"
	"io"
	"time"
)

// Syncing a file that has grown also commits the file system's journal, which takes two more device
// writes. So a small commit that reaches the end of its file adds zeros for the next ones to
// overwrite. Only the active segment has this padding, and only while it is in use (G13).

const (
	// The padding has room for padFrames more frames of the same size, up to maxPadding bytes.
	padFrames  = 64
	maxPadding = 128 << 10
	// maxPaddedFrame is the largest frame that is worth writing twice.
	maxPaddedFrame = 16 << 10
	// A log is in use for padFor after a write.
	padFor = 30 * time.Second
)

var zeros [maxPadding]byte

// pad follows the write of a frame, whose sync also covers any zeros that it adds.
func (w *writer) pad() {
	size := int64(len(w.buf))
	end := w.at + size
	if end <= w.padded || size > maxPaddedFrame || !w.inUse {
		return
	}
	n := min(size*int64(w.env.Limit(padFrames)), maxPadding, w.opt.SegmentBytes-end)
	if n > 0 && w.opt.Pad(n) {
		w.padded = end + n
		_, _ = w.file.WriteAt(zeros[:n], end) // the commit needs none of them, as on a full disk
	}
}

// Trim removes the padding of a log that has not been written for 30 s. It returns [ErrClosed],
// a *[PoisonedError] or an I/O error.
func (l *Log) Trim() error {
	return l.betweenCommits(func() error {
		if l.isInUse() {
			return nil
		}
		return l.unpad()
	})
}

// TrimNow is like [Log.Trim], but also removes the padding of a log that is in use.
func (l *Log) TrimNow() error { return l.betweenCommits(l.unpad) }

func (l *Log) isInUse() bool { return l.env.Now() < l.inUseUntil }

// unpad durably removes the padding. Only the leader calls it.
func (l *Log) unpad() error {
	active := l.active()
	if active == nil || l.padded <= active.size {
		return nil
	}
	if err := active.file.Truncate(active.size); err != nil {
		return err
	}
	l.env.Point("segment: padding cut, not synced")
	if err := active.file.Sync(); err != nil {
		l.latch(wrapSync(err))
		return err
	}
	l.padded = 0
	return nil
}

// DataEnd returns the position after the last nonzero byte of a segment file of the given size, or
// from if that is greater. In the newest segment, the rest may be padding.
func DataEnd(file io.ReaderAt, from, size int64) (int64, error) {
	buf := make([]byte, min(max(size-from, 0), windowBytes))
	for end := size; end > from; {
		b := buf[:min(end-from, windowBytes)]
		end -= int64(len(b))
		if n, err := file.ReadAt(b, end); n < len(b) {
			return 0, noEOF(err)
		}
		if n := len(bytes.TrimRight(b, "\x00")); n > 0 {
			return end + int64(n), nil
		}
	}
	return from, nil
}

// isLast reports whether nothing but padding follows a position.
func (s *scanner) isLast(at int64) (bool, error) {
	end, err := DataEnd(s.file, at, s.size)
	return end == at, err
}
