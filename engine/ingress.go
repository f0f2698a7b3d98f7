package engine

import (
	"cmp"
	"errors"
	"fmt"

	"narad/env"
	"narad/env/vfs"
	"narad/internal/dispatch"
	"narad/internal/private"
	"narad/internal/record"
	"narad/segment"
	"narad/wal"
)

// Ingress returns the state of the WAL. It does not block on I/O.
func (e *core) Ingress() private.Ingress {
	stored, _ := e.wal.Checkpoint() // read before Next, so that the difference is never negative
	return private.Ingress{
		Failed: cmp.Or(e.latch.Err(), e.wal.Err()),
		Full:   e.space.full(), Next: e.wal.Next(), Checkpoint: stored,
	}
}

// Backlog counts the accepted messages that may not have reached a partition yet, including spilled
// ones. It is 0 only if there are none. Messages spilled for an unknown topic do not count, because
// no node can take them. Backlog does not block on I/O.
func (e *core) Backlog() int64 { return e.dispatcher.Backlog(e.isHeld) }

// AwaitDispatched waits until every message accepted before the call has been committed, spilled or
// discarded. It returns false if the deadline passes or the engine closes first.
func (e *core) AwaitDispatched(until env.Instant) bool {
	return e.dispatcher.Flush(until) && e.awaitProposed(until)
}

// isProvisional reports whether this node's membership lease has expired, so that a topic may have
// ended without its knowledge. A produce must check this before looking up the topic, because the
// node may catch up in between.
func (e *core) isProvisional() bool {
	return e.opts.Cluster != nil && !e.opts.Cluster.MembershipValid()
}

// mayResend reports whether this node's WAL could resend records below a ceiling, even after a
// power loss. A ceiling beyond the end of the WAL predates a restore: those records are gone, and
// the checkpoint might never reach it.
func (e *core) mayResend(c record.Ceiling) bool {
	_, durable := e.wal.Checkpoint()
	if e.wal.Origin(durable).Source() != c.Source {
		return false // the ceiling is for another WAL
	}
	return durable < c.Next && c.Next <= e.wal.Next()
}

// isFull reports whether err is an out-of-space or quota error that does not require a restart.
func isFull(err error) bool {
	var failed *wal.FailedError
	return vfs.IsNoSpace(err) && !errors.As(err, &failed)
}

// Stalled reports whether the disk is stalled; see Options.Stalled.
func (e *core) Stalled() bool { return e.opts.Stalled != nil && e.opts.Stalled() }

// acquire admits a write of new messages, or returns ErrDiskStalled or ErrDiskFull. On success the
// caller must call e.space.release.
func (e *core) acquire(size int64) error {
	if e.Stalled() {
		return ErrDiskStalled
	}
	return e.space.acquire(size, false)
}

// diskSize estimates the disk space that records need.
func diskSize(records []segment.Record) int64 {
	bytes := 0
	for i := range records {
		bytes += records[i].Size()
	}
	return spaceFor(len(records), bytes)
}

// writeAccepted runs write, which copies records from this node's WAL, if there is space for them.
func (e *core) writeAccepted(records []segment.Record, write func() error) error {
	size := diskSize(records)
	if err := e.space.acquire(size, true); err != nil {
		return fmt.Errorf("%w: %w", dispatch.ErrNotStored, err)
	}
	defer e.space.release(size)
	err := write()
	if err == nil {
		e.space.reserveForDispatch(-size)
	}
	return err
}

// acquireProduce is like acquire, for a WAL append. It also reserves the space that the messages
// will need in their partitions, so that an accepted message can always be delivered.
func (e *core) acquireProduce(size int64) error {
	e.space.reserveForDispatch(size)
	err := e.acquire(size)
	if err != nil {
		e.space.reserveForDispatch(-size)
	}
	return err
}

// CheckHeadroom returns ErrDiskFull if only the space for acks and deletions is left.
func (e *core) CheckHeadroom() error { return e.space.checkHeadroom() }

// MakeRoom releases part of the reserve file if the disk is full, for the benefit of a metastore in
// the same data directory.
func (e *core) MakeRoom() { e.space.makeRoom() }

// MoveSpare returns how many bytes a moving partition must leave free on a disk of the given size.
func (e *core) MoveSpare(total int64) int64 { return e.space.spare(total) }

// MoveRoom returns how many bytes of incoming partitions fit in the data directory: negative if
// there is no room, and 0 if unknown. It does not block.
func (e *core) MoveRoom() int64 { return e.space.room() }
