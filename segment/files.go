package segment

import "narad/env/vfs"

// pin returns a segment's file, opening it if necessary, and keeps it open until unpin.
func (l *Log) pin(s *segment) (vfs.File, error) {
	l.mu.Lock()
	s.warm(l.env)
	if s.file != nil {
		defer l.mu.Unlock()
		s.users++
		l.touchLocked(s)
		return s.file, nil
	}
	l.mu.Unlock()

	// Open the file without the lock, which is never held across I/O.
	file, err := l.dir.Open(s.name())
	if err != nil {
		return nil, err
	}

	l.mu.Lock()
	var evicted []vfs.File
	if s.file == nil {
		s.file = file
		if !s.gone {
			l.hot = append(l.hot, s)
		}
	} else {
		evicted = append(evicted, file) // lost the race to another reader
	}
	s.users++ // before evicting, so that s is not a victim
	evicted = append(evicted, l.evictLocked()...)
	file = s.file
	l.mu.Unlock()
	closeAll(evicted)
	return file, nil
}

// unpin releases a pin. The last user of a removed segment closes its file.
func (l *Log) unpin(s *segment) {
	l.mu.Lock()
	s.users--
	file := s.abandonedLocked()
	l.mu.Unlock()
	if file != nil {
		file.Close() // read-only, so the error is irrelevant
	}
}

// abandonedLocked detaches and returns the file of a removed segment that has no users left.
func (s *segment) abandonedLocked() (file vfs.File) {
	if !s.gone || s.users > 0 {
		return nil
	}
	file = s.file
	s.file = nil
	s.forgetIndex()
	return file
}

// touchLocked makes a sealed segment the most recently used one.
func (l *Log) touchLocked(s *segment) {
	for i, h := range l.hot {
		if h == s {
			copy(l.hot[i:], l.hot[i+1:])
			l.hot[len(l.hot)-1] = s
			return
		}
	}
}

// hotSegments is the number of sealed segments that keep an open file and an index.
const hotSegments = 2

// evictLocked drops the file and index of the least recently used idle sealed segments. The caller
// must close the returned files after releasing the lock.
func (l *Log) evictLocked() (evicted []vfs.File) {
	for i := 0; i < len(l.hot) && len(l.hot) > hotSegments; {
		s := l.hot[i]
		if s.users > 0 {
			i++
			continue
		}
		l.hot = append(l.hot[:i], l.hot[i+1:]...)
		evicted = append(evicted, s.file)
		s.file = nil
		s.forgetIndex()
	}
	return evicted
}

// closeAll closes files that have no unsynced writes, ignoring errors.
func closeAll(files []vfs.File) {
	for _, f := range files {
		f.Close()
	}
}
