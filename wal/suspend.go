package wal

import (
	"errors"
	"fmt"

	"narad/env"
	"narad/env/vfs"
	"narad/internal/record"
)

var (
	errNeedsRecovery = errors.New("wal: a write failed, so the log must be recovered")
	errChanged       = errors.New("the file changed while the log was suspended")
)

// Suspended is what a closed log knew about its files. It holds no descriptors, tasks or buffers.
type Suspended struct {
	env        *env.Env
	options    Options
	names      []record.WALName
	segments   []*segment
	checkpoint uint64
}

// Suspend is like [Log.Close], but also returns the state with which [Suspended.Resume] continues
// the log without recovering it. It suits a process that has more logs than file descriptors. The
// log is closed even after an error, and must then be reopened with [Open].
func (l *Log) Suspend() (*Suspended, error) {
	if err := l.Close(); err != nil {
		return nil, err
	}
	// Unless the log has failed, Close has trimmed the active segment to its frames.
	if l.err != nil {
		return nil, errNeedsRecovery
	}
	return &Suspended{
		env:        l.env,
		options:    l.options,
		names:      l.names,
		segments:   l.segments,
		checkpoint: l.point.durable,
	}, nil
}

// Resume reopens the log in dir with its former options, without reading or syncing anything. It
// may be called once, and only if the log has not been opened since it was suspended. Resume takes
// ownership of dir, even on failure. After an error, use [Open].
func (s *Suspended) Resume(dir vfs.Dir) (*Log, error) {
	l := newLog(s.env, dir, s.options)
	l.names = s.names
	l.segments = s.segments
	l.tail.seg = s.segments[len(s.segments)-1]
	l.point.stored = s.checkpoint
	l.point.durable = s.checkpoint

	if err := l.reopenFiles(); err != nil {
		l.closeFiles()
		return nil, fmt.Errorf("resume WAL: %w", err)
	}
	l.start(l.tail.seg.next)
	return l, nil
}

// reopenFiles opens the checkpoint and the active segment, which must still end where it did.
func (l *Log) reopenFiles() error {
	point, err := l.dir.Open(checkpointName)
	if err != nil {
		return err
	}
	l.point.file = point
	tail, err := l.dir.Open(l.tail.seg.name())
	if err != nil {
		return err
	}
	l.tail.file = tail
	size, err := tail.Size()
	if err == nil && size != l.tail.seg.size {
		return fmt.Errorf("%s: %w", l.tail.seg.name(), errChanged)
	}
	return err
}
