package segment

import (
	"errors"
	"fmt"

	"narad/internal/record"
)

var (
	// ErrClosed is the answer of a closed log to every read and commit, whatever the offset.
	ErrClosed = errors.New("segment: log is closed")
	// ErrAboveHW reports an offset at or above the high watermark: no confirmed commit has reached
	// it yet.
	ErrAboveHW = errors.New("segment: offset is not below the high watermark")
	// ErrTooLarge reports a record that no frame can hold.
	ErrTooLarge = errors.New("segment: record is too large")
	// ErrReadBack reports a commit whose bytes were different when they were read back.
	ErrReadBack = errors.New("segment: read-back differs from what was written")
	// ErrSuccessor is the cause of a DamageError for an index of the newest segment. It proves that
	// there was a later one.
	ErrSuccessor = errors.New("segment: the file of a later segment is missing")
	// ErrOtherSegment is the cause of a DamageError for a sealed segment that does not match its
	// index.
	ErrOtherSegment = errors.New("segment: the file is another one than was sealed here")
	// errUndecided is the cause of a DamageError when too many places behind damage look like
	// frames to try them all.
	errUndecided = errors.New("segment: too many possible frames follow damage")
	// ErrMissing is the cause of a CorruptError for an offset that no readable frame holds.
	ErrMissing = errors.New("segment: no readable frame holds the offset")
)

// FloorError reports an offset below the oldest one that the log still holds. Only an open log
// returns it.
type FloorError struct {
	Offset int64 // requested offset
	Oldest int64 // oldest offset of the log
}

func (e *FloorError) Error() string {
	return fmt.Sprintf("segment: offset %d is below the oldest retained offset %d", e.Offset, e.Oldest)
}

// CorruptError reports an offset that is permanently unreadable: its bytes were read twice and are
// damaged. Its neighbours are not affected.
type CorruptError struct {
	File   string
	At     int64 // position in the file where the damage begins, in bytes
	Offset int64 // requested offset
	Cause  error
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("segment: offset %d is unreadable, %s is damaged at byte %d: %v", e.Offset, e.File, e.At, e.Cause)
}

// Unwrap returns the cause.
func (e *CorruptError) Unwrap() error { return e.Cause }

// DamageError reports that the files of a log contradict each other or themselves, in a way that no
// crash leaves. Open refuses such a log, because it would assign offsets again that records had. A
// read returns the error, with ErrOtherSegment, for a sealed segment. The files are unchanged.
type DamageError struct {
	File  string // name within the directory of the log
	At    int64  // position in the file, in bytes
	Cause error
}

func (e *DamageError) Error() string {
	return fmt.Sprintf("segment: %s is damaged at byte %d: %v", e.File, e.At, e.Cause)
}

// Unwrap returns the cause.
func (e *DamageError) Unwrap() error { return e.Cause }

// goneError reports that the last frame was intact at the first look and is damaged now.
type goneError struct {
	at  int64 // byte where it begins
	end int64 // offset after it
}

func (e *goneError) Error() string {
	return fmt.Sprintf("frame at byte %d, before offset %d, was intact and is not any more: %v", e.at, e.end, record.ErrChecksum)
}

// Unwrap returns record.ErrChecksum.
func (e *goneError) Unwrap() error { return record.ErrChecksum }

// PoisonedError reports a log whose disk may have lost writes, because a sync failed. It takes no
// more commits until it is closed and opened again. Confirmed records stay readable.
type PoisonedError struct {
	Cause error
}

func (e *PoisonedError) Error() string {
	return fmt.Sprintf("segment: log is poisoned until it is reopened: %v", e.Cause)
}

// Unwrap returns the cause.
func (e *PoisonedError) Unwrap() error { return e.Cause }
