package engine

import (
	"fmt"
	"slices"
	"time"

	"narad/engine/event"
	"narad/engine/internal/partition"
	"narad/engine/routing"
	"narad/engine/topicdir"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/metastore"
)

// The engine's side of a partition move; package cluster/move implements the protocol. Each call
// specifies an epoch, and fails with ErrElsewhere if the partition is in a different one.

// Offer durably records that a target may copy a partition, and sets or renews the permit: for the
// rest of the epoch, the partition is served only until that instant. An expired permit is not
// renewed.
func (e *core) Offer(at metastore.PartitionEpoch, permit env.Instant) error {
	return e.at(routing.AddressOf(at), func(p *partition.Partition) error {
		e.changing.Lock()
		defer e.changing.Unlock()
		return p.Permit(at.Epoch, permit)
	})
}

// Halted reports whether a partition has stopped serving for the rest of this epoch.
func (e *core) Halted(at metastore.PartitionEpoch) (halted bool) {
	e.at(routing.AddressOf(at), func(p *partition.Partition) error {
		halted = p.HaltedIn(at.Epoch)
		return nil
	})
	return halted
}

// StopServing freezes an offered partition, waits for commits in progress and up to grace for
// outstanding leases, and then stops acks too. Only a higher epoch undoes this; it never times out.
func (e *core) StopServing(at metastore.PartitionEpoch, grace time.Duration) error {
	until := e.env.Now().Add(grace)
	return e.at(routing.AddressOf(at), func(p *partition.Partition) error {
		return p.StopServing(at.Epoch, until)
	})
}

// Manifest describes a partition for copying. The consumer state is taken from the lease table at
// the same moment as the end of the log (MOV-04, MOV-05). presentMs is the commit time that counts
// as "now" when computing record ages.
func (e *core) Manifest(
	at metastore.PartitionEpoch,
) (m topicdir.Manifest, presentMs int64, err error) {
	clock := e.retention.Clock()
	err = e.at(routing.AddressOf(at), func(p *partition.Partition) (err error) {
		m, presentMs, err = p.Manifest(at.Epoch, clock)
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
	if !e.gate.Enter() {
		return ErrClosed
	}
	defer e.gate.Leave()
	d, err := e.find(routing.AddressOf(at))
	if err != nil {
		return err
	}

	e.changing.Lock()
	defer e.changing.Unlock()
	lingers := slices.ContainsFunc(d.topic.Partitions(), func(p *partition.Partition) bool {
		_, listed := e.dirs.Holding(at.Incarnation, p.Index())
		return listed && !p.Here() && !p.HoldsReplica()
	})
	ready := d.topic.placed.Load() && e.reconciler.cleared.Load() && e.dirs.HasList(at.Incarnation)
	if lingers || d.p.Phase() == event.Retired || !ready {
		return fmt.Errorf("%w: %s", ErrNotPlaced, at.Topic)
	}
	return e.dirs.In(at.Topic, do)
}
