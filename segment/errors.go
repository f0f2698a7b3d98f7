package segment

import (
	"errors"
	"fmt"

	"narad/internal/record"
)

var (
	// ErrClosed is returned by every read and commit on a closed log.
	ErrClosed = errors.New("segment: log is closed")
	// ErrAboveHW is returned when reading at or above the high watermark.
	ErrAboveHW = errors.New("segment: offset is not below the high watermark")
	// ErrTooLarge is returned when committing a record larger than [MaxRecordSize].
	ErrTooLarge = errors.New("segment: record is too large")
	// ErrReadBack is returned when a commit reads back different bytes than it wrote.
	ErrReadBack = errors.New("segment: read-back differs from what was written")
	// ErrSuccessor is the cause of a [DamageError] when the newest segment has an index, which
	// proves that a later segment existed.
	ErrSuccessor = errors.New("segment: a later segment file is missing")
	// ErrOtherSegment is the cause of a [DamageError] when a sealed segment does not match its
	// index.
	ErrOtherSegment = errors.New("segment: file differs from the one that was sealed")
	// errUndecided is the cause of a DamageError when the search for an intact frame exhausts its
	// budget.
	errUndecided = errors.New("segment: too many candidate frames follow a corrupt one")
	// ErrMissing is the cause of a [CorruptError] when no readable frame holds the offset.
	ErrMissing = errors.New("segment: no readable frame holds the offset")
)

// FloorError is returned when reading below the oldest retained offset of an open log.
type FloorError struct {
	Offset int64 // requested offset
	Oldest int64 // oldest offset of the log
}

func (e *FloorError) Error() string {
	return fmt.Sprintf("segment: offset %d is below the oldest retained offset %d", e.Offset, e.Oldest)
}

// CorruptError reports that an offset is permanently unreadable: its bytes failed verification
// twice. Offsets in other frames are unaffected.
type CorruptError struct {
	File   string
	At     int64 // byte position where the corruption starts
	Offset int64 // requested offset
	Cause  error
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("segment: offset %d is unreadable: %s is corrupt at byte %d: %v",
		e.Offset, e.File, e.At, e.Cause)
}

// Unwrap returns the cause.
func (e *CorruptError) Unwrap() error { return e.Cause }

// DamageError reports that a log's files are inconsistent in a way that no crash can produce. Open
// rejects such a log, because continuing would reassign offsets that were already used. Reads
// return it, with cause [ErrOtherSegment], for a sealed segment that was swapped. The files are
// left unmodified.
//
// The text advises "narad repair", which needs a node's data directory. Any other log accepts the
// loss once its [BoundsFile] and its indexes are removed.
type DamageError struct {
	File  string // name within the log's directory
	At    int64  // byte position in the file
	Cause error
}

func (e *DamageError) Error() string {
	return fmt.Sprintf("segment: %s is corrupt at byte %d: %v", e.File, e.At, e.Cause)
}

// Unwrap returns the cause.
func (e *DamageError) Unwrap() error { return e.Cause }

// goneError reports that the last frame passed the recovery scan but is now corrupt.
type goneError struct {
	at  int64 // byte position of the frame
	end int64 // offset after it
}

func (e *goneError) Error() string {
	return fmt.Sprintf("frame at byte %d, ending at offset %d, became corrupt during recovery: %v",
		e.at, e.end, record.ErrChecksum)
}

// Unwrap returns record.ErrChecksum.
func (e *goneError) Unwrap() error { return record.ErrChecksum }

// PoisonedError reports that the disk may have lost writes, typically because a sync failed. The
// log rejects commits until it is reopened. Committed records remain readable.
type PoisonedError struct {
	Cause error
}

func (e *PoisonedError) Error() string {
	return fmt.Sprintf("segment: log is poisoned until it is reopened: %v", e.Cause)
}

// Unwrap returns the cause.
func (e *PoisonedError) Unwrap() error { return e.Cause }
