package wal

import (
	"errors"
	"fmt"
)

var (
	// ErrClosed reports a call on a log that has been closed.
	ErrClosed = errors.New("wal: log is closed")
	// ErrSize reports an append without payloads, or with one that is empty or over
	// record.MaxWALRecord.
	ErrSize = errors.New("wal: payload is empty or too large")
	// ErrCompacted reports a read below the oldest record that the log still holds.
	ErrCompacted = errors.New("wal: record was removed by compaction")
	// ErrCheckpoint reports a checkpoint that would go backwards or beyond the durable end.
	ErrCheckpoint = errors.New("wal: checkpoint out of range")
)

// Causes inside a CorruptError that are not errors of package record.
var (
	errLaterFrame  = errors.New("valid frames follow a damaged one")
	errDisproved   = fmt.Errorf("%w, in the place where its checksum ends", errLaterFrame)
	errNumber      = errors.New("a whole frame has a number that does not belong here")
	errUndecided   = errors.New("too many possible frames follow a damaged one")
	errEmpty       = errors.New("the file is empty")
	errCut         = errors.New("the file was cut short")
	errTail        = errors.New("sealed segment does not end with a whole frame")
	errChain       = errors.New("segment does not continue the one before it")
	errName        = errors.New("name is not that of a segment")
	errAhead       = errors.New("checkpoint is beyond the last record")
	errNoSegment   = errors.New("all segments are missing")
	errPointLength = errors.New("checkpoint has neither 12 bytes nor, as in older releases, 8")
)

// CorruptError reports that the files are not as this package wrote them, and that cutting them
// could lose acknowledged records. The files are unchanged.
type CorruptError struct {
	File   string // name within the directory of the log
	Offset int64  // of the damage, in bytes
	Cause  error
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("wal: %s is corrupt at offset %d: %v", e.File, e.Offset, e.Cause)
}

func (e *CorruptError) Unwrap() error { return e.Cause }

// FailedError reports that the log has failed and accepts nothing until it is reopened. A record
// whose append ended with this error may or may not be in the log then.
type FailedError struct {
	Cause error // the write or sync that failed
}

func (e *FailedError) Error() string {
	return fmt.Sprintf("wal: log has failed and must be reopened: %v", e.Cause)
}

func (e *FailedError) Unwrap() error { return e.Cause }

// syncError is the failure of a sync.
type syncError struct{ error }

func (e *syncError) Unwrap() error { return e.error }

// goneError reports that a frame of the last segment was whole at the first look and is damaged
// now.
type goneError struct {
	end   int64 // of the log at the first look
	cause error
}

func (e *goneError) Error() string {
	return fmt.Sprintf("a frame before offset %d was whole at the first look and is damaged now: %v", e.end, e.cause)
}

func (e *goneError) Unwrap() error { return e.cause }
