package engine

import (
	"fmt"
	"slices"
	"time"

	"narad/engine/event"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/ledger"
	"narad/internal/metastore"
	"narad/internal/private"
	"narad/internal/routing"
	"narad/internal/topicdir"
)

// The engine's side of a partition move; package cluster/move implements the protocol. Each call
// specifies an epoch, and fails with ErrElsewhere if the partition is in a different one.

// drainPoll is how often Seal checks a frozen partition for leases and commits in progress.
const drainPoll = time.Millisecond

// inEpoch runs do under p.queue.mu if the partition is local and in the given epoch.
func (p *partition) inEpoch(epoch uint64, do func()) error {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	if !p.phase().HasFiles() || p.epoch != epoch {
		return private.ErrElsewhere
	}
	do()
	return nil
}

// Offer durably records that a target may copy a partition, and sets or renews the permit: for the
// rest of the epoch, the partition is served only until that instant. An expired permit is not
// renewed.
func (e *core) Offer(at metastore.PartitionEpoch, permit env.Instant) error {
	return e.at(routing.AddressOf(at), func(p *partition) error {
		e.changing.Lock()
		defer e.changing.Unlock()
		err := p.inEpoch(at.Epoch, func() {
			if p.permitted() {
				p.permit = permit
			}
		})
		if err != nil {
			return err
		}
		p.awaitCompaction()
		return e.dirs.NoteOffer(p.topic.info, p.index, at.Epoch)
	})
}

// Halted reports whether a partition has stopped serving for the rest of this epoch.
func (e *core) Halted(at metastore.PartitionEpoch) (halted bool) {
	e.at(routing.AddressOf(at), func(p *partition) error {
		return p.inEpoch(at.Epoch, func() { halted = p.halted() })
	})
	return halted
}

// Seal freezes an offered partition, waits for commits in progress and up to grace for outstanding
// leases, and then stops acks too. Only a higher epoch undoes this; it never times out.
func (e *core) Seal(at metastore.PartitionEpoch, grace time.Duration) error {
	until := e.env.Now().Add(grace)
	return e.at(routing.AddressOf(at), func(p *partition) error {
		for !e.gate.isClosed() {
			err := p.inEpoch(at.Epoch, func() { p.trySeal(until) })
			if err != nil || p.phase() == event.Sealed {
				return err
			}
			e.env.Sleep(drainPoll)
		}
		return ErrClosed
	})
}

// trySeal freezes the partition, and seals it if it has drained. Leases count only until the end of
// the grace period. It requires p.queue.mu.
func (p *partition) trySeal(graceEnd env.Instant) {
	p.enter(max(p.phase(), event.Frozen)) // a sealed partition stays sealed
	if p.committing() {
		return
	}
	leased := p.queue.table != nil && p.queue.table.Leases() > 0
	if !leased || p.topic.engine.env.Now() >= graceEnd {
		p.enter(event.Sealed)
	}
}

// Manifest describes a partition for copying. The consumer state is taken from the lease table at
// the same moment as the end of the log (MOV-04, MOV-05). presentMs is the commit time that counts
// as "now" when computing record ages.
func (e *core) Manifest(
	at metastore.PartitionEpoch,
) (m topicdir.Manifest, presentMs int64, err error) {
	clock := e.retention.clock()
	err = e.at(routing.AddressOf(at), func(p *partition) (err error) {
		var open *ledger.State
		// The partition may be closed again before inEpoch takes the lock.
		for read := false; !read && err == nil; {
			p.stamp(e.env.Now())
			if _, err := p.open(); err != nil {
				return err
			}
			err = p.inEpoch(at.Epoch, func() {
				read = p.log != nil && p.queue.table != nil
				if !read {
					return
				}
				s := p.queue.table.Snapshot(nil)
				m.Committed = s.Committed
				m.Ahead = s.Ahead
				m.Sealed = p.phase() == event.Sealed
				m.Files, m.End = p.log.Files()
				if t := p.queue.tracker; t != nil {
					open = new(t.ledger.Snapshot(e.env.Now(), e.env.Wall().UnixMilli()))
				}
				presentMs = clock.Present(p.topic.settings.Load().RetentionMs, p.shift)
			})
		}
		if open != nil {
			m.Ledger = ledger.Encode(p.identity(), *open)
		}
		return err
	})
	return m, presentMs, err
}

// InTopic runs do on the directory of a partition's topic, in any epoch. It blocks all other
// directory changes, so do must be quick. InTopic fails until the replica has caught up since
// startup, and while a partition that has moved away has not been renamed yet. It also needs the
// topic's ownership list, without which a deletion would leave the files behind as an orphan.
func (e *core) InTopic(at metastore.PartitionEpoch, do func(vfs.Dir) error) error {
	e.AwaitApplied(e.meta.Version(), env.Forever)
	return e.at(routing.AddressOf(at), func(p *partition) error {
		e.changing.Lock()
		defer e.changing.Unlock()
		lingers := slices.ContainsFunc(p.topic.partitions(), func(p *partition) bool {
			_, listed := e.dirs.Holding(at.Incarnation, p.index)
			isReplica := p.replica != nil && p.replica.held.Load()
			return listed && !p.here() && !isReplica
		})
		ready := p.topic.placed.Load() && e.follower.cleared.Load() && e.dirs.HasList(at.Incarnation)
		if lingers || p.phase() == event.Retired || !ready {
			return fmt.Errorf("%w: %s", ErrNotPlaced, at.Topic)
		}
		return e.dirs.In(at.Topic, do)
	})
}
