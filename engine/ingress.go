package engine

import (
	"errors"
	"math"

	"narad/engine/diskspace"
	"narad/vfs"
	"narad/wal"
)

// Ingress describes the ingress log at one moment.
type Ingress struct {
	// Failed is the reason why every produce fails until the engine is opened again, nil while the
	// log works (WAL-11).
	Failed error
	// Full reports that produces are refused with ErrDiskFull until the disk has room.
	Full bool
	// Next is one more than the number of the last durable record. Checkpoint is the number of the
	// lowest record that may still have to be dispatched. Next - Checkpoint is the dispatch
	// backlog. It includes records that are committed but come after one that is not.
	Next, Checkpoint uint64
}

// Ingress describes the ingress log. It does not block on I/O.
func (e *Engine) Ingress() Ingress {
	stored, _ := e.wal.Checkpoint() // before Next, so that the difference is not negative
	return Ingress{Failed: e.wal.Err(), Full: e.space.Full(), Next: e.wal.Next(), Checkpoint: stored}
}

// settled returns the lowest place of an ingress log from which records may still be sent to a
// partition, also after a power loss.
func (e *Engine) settled(source uint32) uint64 {
	_, durable := e.wal.Checkpoint()
	if e.wal.Origin(durable).Source() != source {
		return math.MaxUint64 // a log that this one replaced
	}
	return durable
}

// isFull reports whether err means that the disk or a quota has no space left, in a case that needs
// no restart.
func isFull(err error) bool {
	var failed *wal.FailedError
	return vfs.IsNoSpace(err) && !errors.As(err, &failed)
}

// MakeRoom removes the reserve file of a data directory if its disk is full. Call it before you
// open anything in the directory that writes, ahead of the engine.
func MakeRoom(fsys vfs.FS, dir string, o Options) { diskspace.MakeRoom(fsys, dir, o.MinFreeBytes) }
