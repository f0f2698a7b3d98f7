package segment

import (
	"errors"

	"narad/env/vfs"
)

// distrustIndex drops an index that came from its file, and reports whether there was one.
func (l *Log) distrustIndex(s *segment) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	hinted := s.hinted
	if hinted {
		s.forgetIndex()
		s.scanOnly = true
	}
	return hinted
}

// ensureIndex loads the index of a sealed segment from its file. If that does not count, it builds
// the index by a scan of the frame headers. The index stays in memory for the next reads.
func (l *Log) ensureIndex(s *segment, file vfs.File) error {
	if l.hasIndex(s) {
		return nil
	}
	s.indexing.Lock()
	defer s.indexing.Unlock()
	if l.hasIndex(s) {
		return nil
	}
	l.mu.Lock()
	scanOnly, refused := s.scanOnly, s.refused
	l.mu.Unlock()
	if refused != nil {
		return refused
	}
	var other *Index
	if !scanOnly {
		var x *Index
		if x, other = l.loadIndex(s, file); x != nil {
			l.setIndex(s, x.Entries, nil, true)
			return nil
		}
	}
	return l.buildIndex(s, file, other)
}

// buildIndex builds the index of a sealed segment by a scan. other is an index file that does not
// match the segment, or nil.
func (l *Log) buildIndex(s *segment, file vfs.File, other *Index) error {
	var built usage
	scan := scanner{file: file, size: s.size, limit: s.end}
	var last *scanned
	_, _, lost, err := scan.scan(s.base, func(f scanned) {
		built.addFrame(f.Base, f.at, last == nil || f.at != last.endAt())
		last = f.keep(last)
	})
	if err != nil {
		return err
	}
	if other != nil && len(lost) == 0 {
		if err := other.exchanged(s, &scan, last); err != nil {
			l.refuse(s, err)
			return err
		}
	}
	if len(lost) == 0 && last != nil && last.endAt() == s.size && l.followed(s) {
		l.saveIndex(s, file, built.index, last.at)
	}
	l.setIndex(s, built.index, lost, false)
	return nil
}

// followed reports whether the name of the next segment is known to be durable. After an open this
// is unknown for an empty segment: the sync that its creator made may have failed, and no later
// sync reports that. An index file written too early would make a segment look missing after a
// power failure.
func (l *Log) followed(s *segment) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	newest := l.segs[len(l.segs)-1]
	return newest.base != s.end || newest.size > 0 || newest.named
}

// refuse keeps a DamageError for the segment, so that later reads need no scan. It ignores errors
// of the disk.
func (l *Log) refuse(s *segment, err error) {
	var damage *DamageError
	if !errors.As(err, &damage) {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	s.refused = err
}

func (l *Log) setIndex(s *segment, entries []IndexEntry, lost []damage, hinted bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s.index, s.lost, s.hinted, s.indexed = entries, lost, hinted, true
}

func (l *Log) hasIndex(s *segment) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return s.indexed
}
