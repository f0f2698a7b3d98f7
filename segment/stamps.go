package segment

import (
	"narad/env/vfs"
	"narad/internal/record"
)

// ending summarizes the last readable frame of a segment.
type ending struct {
	stamp   int64            // newest commit time, or unknownMs if no frame is readable
	sources []record.Ceiling // the ceilings as of this frame
}

// readEnding reads the last frame of a sealed segment.
func (l *Log) readEnding(s *segment) (ending, error) {
	file, err := l.dir.Open(s.name())
	if err != nil {
		return ending{}, err
	}
	defer file.Close()
	// The index, if there is one, says where the last frame is.
	if x, _ := l.loadIndex(s, file); x != nil {
		if e, err := endingAt(file, x.LastAt, s.size); e.stamp != unknownMs || err != nil {
			return e, err
		}
	}
	return scanEnding(file, s.base, s.end, s.size)
}

// endingAt reads the frame in bytes [at, end) of a file.
func endingAt(file vfs.File, at, end int64) (ending, error) {
	b := make([]byte, end-at)
	if n, err := file.ReadAt(b, at); n < len(b) {
		return ending{}, noEOF(err)
	}
	return endingOf(b), nil
}

// scanEnding finds the last readable frame of a segment. It trusts the frame headers at first, and
// rescans with checksums if they lead to a corrupt frame.
func scanEnding(file vfs.File, base, end, size int64) (e ending, err error) {
	for _, sums := range []bool{false, true} {
		var found *scanned
		scan := scanner{file: file, size: size, limit: end, sums: sums}
		if _, err := scan.scan(base, func(f scanned) { found = f.copyTo(found) }); err != nil {
			return e, err
		}
		if found == nil {
			break
		}
		e, err = endingAt(file, found.at, found.endAt())
		if e.stamp != unknownMs || err != nil {
			return e, err
		}
	}
	return ending{stamp: unknownMs}, nil
}

// endingOf summarizes an encoded frame.
func endingOf(frame []byte) ending {
	e := ending{stamp: unknownMs}
	f, _, err := record.ParseFrame(frame)
	if err != nil {
		return e
	}
	for _, b := range f.Records() {
		if r, err := record.ParseRecord(b); err == nil {
			e.stamp = max(e.stamp, r.CommittedMs)
		}
	}
	if o, err := f.Origins(); err == nil {
		e.sources = o.Ceilings
	}
	return e
}

// firstOfActive returns the commit time of the first readable record of the active segment, or
// unknownMs if there is none.
func (l *Log) firstOfActive() (int64, error) {
	l.mu.Lock()
	if len(l.segs) == 0 || l.segs[len(l.segs)-1].size == 0 {
		l.mu.Unlock()
		return unknownMs, nil
	}
	active := l.segs[len(l.segs)-1]
	first := active.first
	base, next := active.base, active.end
	file := active.file
	active.users++ // it may be sealed and evicted concurrently
	l.mu.Unlock()
	defer l.unpin(active)
	if first != unknownMs {
		return first, nil
	}

	for offset := base; offset < next; { // loops only if records are corrupt
		b, err := l.block(active, file, offset)
		if err != nil {
			return 0, err
		}
		first = b.firstStamp()
		if first != unknownMs {
			break
		}
		offset = max(b.to, offset+1)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	active.first = first
	return first, nil
}

// firstStamp returns the commit time of the first readable record of a block.
func (b *block) firstStamp() int64 {
	for _, f := range b.frames {
		for _, raw := range f.records {
			if r, err := record.ParseRecord(raw); err == nil {
				return r.CommittedMs
			}
		}
	}
	return unknownMs
}

// lastOf returns the commit time of the last readable record of a sealed segment, or unknownMs if
// there is none. The result is cached.
func (l *Log) lastOf(s *segment) (int64, error) {
	l.mu.Lock()
	s.warm(l.env)
	last := s.last
	l.mu.Unlock()
	if last != unknownMs {
		return last, nil
	}

	e, err := l.readEnding(s)
	if err != nil {
		return 0, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	s.last = e.stamp
	s.sources = e.sources
	return e.stamp, nil
}
