package segment

import (
	"cmp"
	"errors"
	"fmt"

	"narad/env/vfs"
	"narad/internal/record"
)

// Visitor receives what [Scan] finds, in the order of the offsets. All its functions must be set.
type Visitor struct {
	// From lets the scan leave out the files that have only earlier offsets.
	From int64
	// Record is called for each intact record, which it may retain. An error ends the scan.
	Record func(offset int64, r Record) error
	// Lost is called for offsets [from, to) that the log has had, and that cannot be read,
	// because they are corrupt, missing or in a sector that the disk fails to return.
	Lost func(from, to int64)
	// Segment is called after each file, with its size and any I/O error. The scan goes on.
	// After an error, the file's lost offsets may be readable another time.
	Segment func(bytes int64, err error)
}

// Scan reads every intact record of the log in dir, even if [Open] would refuse it. It modifies
// nothing. bounds, if found, reveals records that are missing at either end.
func Scan(dir vfs.Dir, bounds StoredBounds, v Visitor) error {
	l := &Log{dir: dir}
	if _, err := l.list(); err != nil {
		return err
	}
	w := &logWalk{Visitor: v, next: bounds.Oldest}
	w.dir = vfs.SkipUnreadable(dir, func(r vfs.LostRange) { w.unreadable = r.Err })
	if !bounds.Found && len(l.segs) > 0 {
		w.next = l.segs[0].base
	}
	for i, s := range l.segs {
		limit := s.end
		if i == len(l.segs)-1 {
			limit = noLimit
		}
		w.skipTo(s.base)
		if limit <= v.From {
			w.next = max(w.next, limit)
			continue
		}
		w.unreadable = nil
		err := w.readSegment(s, limit)
		err = cmp.Or(err, w.unreadable)
		if w.stopped != nil {
			return w.stopped
		}
		if err != nil {
			err = fmt.Errorf("%s: %w", s.name(), err)
		}
		v.Segment(s.size, err)
	}
	w.skipTo(bounds.End)
	return nil
}

// logWalk is the state of one Scan.
type logWalk struct {
	Visitor
	dir     vfs.Dir
	next    int64 // every offset below it has been visited or reported as lost
	stopped error // from Visitor.Record

	unreadable error // of a page of the current file that was skipped
}

func (w *logWalk) skipTo(offset int64) {
	if offset > w.next {
		w.Lost(w.next, offset)
		w.next = offset
	}
}

func (w *logWalk) readSegment(s *segment, limit int64) error {
	file, err := w.dir.Open(s.name())
	if err != nil {
		return err
	}
	defer file.Close()

	frames, end, scanErr := intactFrames(file, s, limit)
	for _, f := range frames {
		if err := w.readFrame(file, f); err != nil {
			return err
		}
	}
	w.skipTo(end)
	return scanErr
}

// intactFrames returns the frames of a segment whose checksums match, and the offset after the last
// frame that it has had. limit is as in [scanner].
func intactFrames(file vfs.File, s *segment, limit int64) (frames []scanned, end int64, err error) {
	keep := func(f scanned) { frames = append(frames, f) }
	scan := scanner{file: file, name: s.name(), size: s.size, limit: limit, sums: true}
	plan, err := scan.scan(s.base, keep)
	if _, refused := errors.AsType[*DamageError](err); refused {
		// Only the newest segment is ever refused. With a limit, the scanner skips the damage.
		frames = nil
		scan = scanner{file: file, name: s.name(), size: s.size, limit: noLimit - 1, sums: true}
		plan, err = scan.scan(s.base, keep)
	}
	if err != nil {
		return frames, 0, err
	}
	return frames, plan.Next, nil
}

// readFrame visits a frame's records. The next skipTo reports any that cannot be decoded.
func (w *logWalk) readFrame(file vfs.File, f scanned) error {
	b := make([]byte, f.Size())
	if n, err := file.ReadAt(b, f.at); n < len(b) {
		return noEOF(err)
	}
	frame, _, damage := record.ParseFrame(b)
	if damage != nil {
		return nil
	}
	origins, _ := frame.Origins() // a record is usable without its origin
	for i, encoded := range frame.Records() {
		r, damage := parseRecord(encoded, nil, i)
		if damage != nil {
			continue
		}
		r.Origin = origins.At(i)
		offset := f.Base + int64(i)
		w.skipTo(offset)
		w.next = max(w.next, offset+1)
		w.stopped = w.Record(offset, r)
		if w.stopped != nil {
			return w.stopped
		}
	}
	return nil
}
