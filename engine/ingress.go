package engine

import (
	"errors"
	"fmt"

	"narad/env"
	"narad/env/vfs"
	"narad/internal/dispatch"
	"narad/internal/record"
	"narad/segment"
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
func (e Internals) Ingress() Ingress {
	stored, _ := e.wal.Checkpoint() // before Next, so that the difference is not negative
	return Ingress{Failed: e.wal.Err(), Full: e.space.Full(), Next: e.wal.Next(), Checkpoint: stored}
}

// Backlog counts the accepted messages that may be in no partition yet, parked ones included. It is
// 0 only if there is none. Messages that are parked for a quarantined topic do not count, because
// no node can take them. Backlog does not block on I/O.
func (e Internals) Backlog() int64 {
	return e.dispatcher.Backlog(func(p ParkedLog) bool {
		now, _ := e.meta.Get(p.Topic)
		return now.ID != p.Incarnation && e.dirs.Keeps(p.Incarnation)
	})
}

// AwaitDispatched waits until each message that was accepted before the call is committed, parked
// or discarded. It reports false if the clock reaches until first, or if the engine closes.
func (e Internals) AwaitDispatched(until env.Instant) bool { return e.dispatcher.Flush(until) }

// isUnsure reports whether a topic may have ended without the knowledge of this node. A produce
// asks before it looks the topic up: in between the node may catch up and become sure.
func (e *Engine) isUnsure() bool { return e.opts.Cluster != nil && !e.opts.Cluster.Sure() }

// mayResend reports whether this node's ingress log may send records below a ceiling again, also
// after a power loss. A ceiling beyond the end of the log dates from before a restore: those
// records are gone, and the checkpoint might never reach it.
func (e *Engine) mayResend(c record.Ceiling) bool {
	_, durable := e.wal.Checkpoint()
	return e.wal.Origin(durable).Source() == c.Source && durable < c.Next && c.Next <= e.wal.Next()
}

// isFull reports whether err means that the disk or a quota has no space left, in a case that needs
// no restart.
func isFull(err error) bool {
	var failed *wal.FailedError
	return vfs.IsNoSpace(err) && !errors.As(err, &failed)
}

// Stalled reports whether the disk is stalled; see Options.Stalled.
func (e Internals) Stalled() bool { return e.opts.Stalled != nil && e.opts.Stalled() }

// acquire admits a write of new messages, or returns ErrDiskStalled or ErrDiskFull. After a nil
// error the caller must call e.space.Release.
func (e *Engine) acquire(size int64) error {
	if e.Internals().Stalled() {
		return ErrDiskStalled
	}
	return e.space.Acquire(size, false)
}

func diskSize(records []segment.Record) int64 {
	bytes := 0
	for i := range records {
		bytes += len(records[i].Key) + len(records[i].Payload)
	}
	return spaceFor(len(records), bytes)
}

// writeAccepted runs write, which copies records of this node's ingress log, if there is room.
func (e *Engine) writeAccepted(records []segment.Record, write func() error) error {
	size := diskSize(records)
	if err := e.space.Acquire(size, true); err != nil {
		return fmt.Errorf("%w: %w", dispatch.ErrNotStored, err)
	}
	defer e.space.Release(size)
	err := write()
	if err == nil {
		e.space.Owe(-size)
	}
	return err
}

// acquireProduce is acquire for the ingress log. It also claims the space that the messages will
// need in their partitions, so that an accepted message can always be delivered.
func (e *Engine) acquireProduce(size int64) error {
	e.space.Owe(size)
	err := e.acquire(size)
	if err != nil {
		e.space.Owe(-size)
	}
	return err
}

// CheckHeadroom returns ErrDiskFull if only the space for acks and deletions is left.
func (e Internals) CheckHeadroom() error { return e.space.CheckHeadroom() }

// MakeRoom releases a little of the reserve file if the disk is full, for a metastore in the same
// data directory.
func (e Internals) MakeRoom() { e.space.MakeRoom() }

// ReleaseReserve releases the reserve file of a data directory if its disk is full. Call it before
// opening anything that writes there ahead of the engine, which takes back what is left.
// minFreeBytes is Options.MinFreeBytes.
func ReleaseReserve(dir string, minFreeBytes int64) {
	if root, err := (vfs.OS{}).OpenRoot(dir, false); err == nil {
		defer root.Close()
		newSpaceMonitor(env.OS(), root, minFreeBytes, func(Event) {}).ReleaseReserve()
	}
}

// MoveSpare returns how many bytes a moving partition must leave free on a disk of the given size.
func (e *Engine) MoveSpare(total int64) int64 { return e.space.Spare(total) }

// MoveRoom returns how many bytes of moving partitions fit into the data directory: negative if
// none do, and 0 if that is unknown. It does not block.
func (e *Engine) MoveRoom() int64 { return e.space.Room() }
