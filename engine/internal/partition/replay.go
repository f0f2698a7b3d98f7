package partition

import (
	"errors"
	"fmt"

	"narad/engine/event"
	"narad/engine/private"
	"narad/inflight"
	"narad/segment"
)

// Replay reads the record at offset without a lease.
func (p *Partition) Replay(offset int64) (Message, error) {
	for attempt := 1; ; attempt++ {
		log, err := p.OpenLog() // a replay does not need the lease table
		if err != nil {
			return Message{}, err
		}
		rec, err := log.Read(offset)
		if IsTransient(err) && attempt < MaxAttempts {
			continue // the log was closed concurrently; reopen it
		}
		if err != nil {
			return Message{}, replayError(err)
		}
		if rec.IsTombstone() {
			return Message{}, deletedFrom(log, offset)
		}
		if sh := p.shared; sh.detailed() {
			sh.emit(event.Replayed{Key: p.key, Offset: offset})
		}
		return Message{Record: rec, Lease: inflight.Lease{Offset: offset}, Tracked: p.tracked()}, nil
	}
}

// maxDeletedRun bounds the tombstones that one replay reads.
const maxDeletedRun = 4096

// deletedFrom returns the error for a replay of a tombstone. The error has the offset after the
// consecutive tombstones, so that the caller can skip them.
func deletedFrom(log *segment.Log, offset int64) error {
	next := offset + 1
	for ; next < offset+maxDeletedRun; next++ {
		if rec, _ := log.View(next); !rec.IsTombstone() { // its own replay reports an error
			break
		}
	}
	return fmt.Errorf("%w: %w", private.ErrOffsetGone, private.DeletedError{Next: next})
}

// replayError converts the error of a read to the one that Replay documents.
func replayError(err error) error {
	var below *segment.FloorError
	var corrupt *segment.CorruptError
	switch {
	case errors.Is(err, segment.ErrAboveHW):
		return private.ErrEmpty
	case errors.As(err, &below), errors.As(err, &corrupt):
		return fmt.Errorf("%w: %w", private.ErrOffsetGone, err)
	}
	return err
}
