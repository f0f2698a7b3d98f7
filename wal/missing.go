package wal

import (
	"errors"

	"narad/env/vfs"
)

// Somebody can remove or replace a segment while the log is open. The file may be somewhere else,
// so a reader gives up none of its records. If it is the active segment, the log latches: no open
// would find further records in that file. Each append checks that too (Options.Location).

var errMissing = errors.New("the file was removed or replaced: stop, restore it, and start again")

// missing returns the error for a segment whose name does not lead to its file.
func (l *Log) missing(seg *segment) error {
	err := &CorruptError{File: seg.name(), Cause: errMissing}
	failed := &FailedError{Cause: err}
	_, durable := l.Checkpoint()
	l.mu.Lock()
	active, done := seg == l.tail.seg, seg.next <= durable
	latches := active && l.err == nil && !l.closing
	if latches {
		l.err = failed
	}
	l.mu.Unlock()
	if latches {
		l.event(Failed{Err: failed})
	}
	if done && !active {
		return ErrCompacted
	}
	return err
}

// isReplaced reports whether the log appends the records of seg to another file than this one.
func (l *Log) isReplaced(seg *segment, file vfs.File) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.closing && seg == l.tail.seg && file.ID() != l.tail.file.ID()
}
