package segment

import (
	"fmt"
	"math"

	"narad/env/vfs"
	"narad/internal/record"
)

// Peek returns the value that Retain would return as Next, without opening the log and without
// changing anything. It is the commit time that a cutoff must pass before Retain can have work.
// known is false if only an open log can answer.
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
	if len(segs) == 0 || len(segs) == 1 && segs[0].size == 0 {
		return NeverMs, true, nil
	}
	if len(segs) > 1 {
		var e ending
		e, err = (&Log{dir: dir}).readEnding(segs[0])
		next = e.stamp
	} else {
		next, err = peekFirst(dir, segs[0])
	}
	if err != nil {
		return 0, false, fmt.Errorf("segment: peek: %w", err)
	}
	return next, next != unknownMs, nil
}

// peekFirst reads the first frame of a segment.
func peekFirst(dir vfs.Dir, s *segment) (int64, error) {
	file, err := dir.Open(s.name())
	if err != nil {
		return 0, err
	}
	defer file.Close()
	scan := scanner{file: file, size: s.size, limit: math.MaxInt64}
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
