package wal

import (
	"errors"
	"io"

	"narad/internal/record"
)

// Rest describes the bytes behind the last good frame of a segment. Sizes are in bytes from there
// on.
type Rest struct {
	// Prepared means that the file ends with the trailer of a prepared segment.
	Prepared bool
	// Zeros means that only zeros follow, up to the trailer if there is one.
	Zeros bool
	// Written is how far an unfinished write can have come: in a prepared segment up to the start
	// of the zeros, otherwise to the end of the file.
	Written int64
	// Judged is the number of bytes that JudgeTail needs.
	Judged int64
}

// LookBehind describes the bytes behind the frames of a segment, which end at end. size is the size
// of the file. A trailer only shows where the zeros end, so a record that looks like a trailer
// changes nothing.
func LookBehind(file io.ReaderAt, end, size int64) (r Rest, err error) {
	limit := size
	if r.Prepared, err = hasTrailer(file, end, size); err != nil {
		return r, err
	}
	if r.Prepared {
		limit -= record.WALTrailerSize
	}
	used, err := endOfData(file, end, limit)
	if err != nil {
		return r, err
	}
	r.Zeros = used == end
	r.Written, r.Judged = size-end, size-end
	if r.Prepared {
		r.Written = used - end
		// a frame that starts in the written part ends within this
		r.Judged = min(size-end, r.Written+maxUnsynced)
	}
	return r, nil
}

// hasTrailer reports whether a file ends with the trailer of a prepared segment, behind its frames.
func hasTrailer(file io.ReaderAt, end, size int64) (bool, error) {
	if size-end < record.WALTrailerSize {
		return false, nil
	}
	var b [record.WALTrailerSize]byte
	if _, err := file.ReadAt(b[:], size-record.WALTrailerSize); err != nil && err != io.EOF {
		return false, err
	}
	_, err := record.ParseWALTrailer(b[:], size)
	return err == nil, nil
}

// trimZeros returns the length of b without the zeros at its end. Prepared segments are mostly
// zeros, so it skips them in blocks.
func trimZeros(b []byte) int {
	var zeros [512]byte
	end := len(b)
	for end >= len(zeros) && [len(zeros)]byte(b[end-len(zeros):end]) == zeros {
		end -= len(zeros)
	}
	for end > 0 && b[end-1] == 0 {
		end--
	}
	return end
}

// endOfData returns where the zeros at the end of [from, to) begin.
func endOfData(file io.ReaderAt, from, to int64) (int64, error) {
	buf := make([]byte, min(loadChunk, to-from))
	for to > from {
		b := buf[:min(int64(len(buf)), to-from)]
		if _, err := file.ReadAt(b, to-int64(len(b))); err != nil && !errors.Is(err, io.EOF) {
			return 0, err
		}
		used := trimZeros(b)
		to -= int64(len(b) - used)
		if used > 0 {
			break
		}
	}
	return to, nil
}
