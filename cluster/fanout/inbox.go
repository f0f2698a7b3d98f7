package fanout

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"sync"

	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine/dispatch"
	"narad/engine/routing"
	"narad/env"
	"narad/internal/metastore"
	"narad/internal/record"
	"narad/segment"
)

var (
	// errPurged refuses a copy until the sender and the inbox both know of a purge (F14).
	errPurged     = fmt.Errorf("%w: it has just been purged", metastore.ErrNotAttached)
	errOutOfTouch = fmt.Errorf("%w: the child's node may have missed a purge", metastore.ErrNoLeader)
)

// inbox stores copies in the child partitions that this node owns.
type inbox struct {
	fanout *Fanout

	mu   sync.Mutex   // guards busy
	busy []*env.Event // one per in-flight commit
}

func (in *inbox) serve(calls *rpc.Endpoint) {
	calls.Handle(wire.OpCopy, rpc.Commits, func(r *rpc.Request) (wire.Message, error) {
		var m wire.Copy
		if err := r.Decode(&m); err != nil {
			return nil, err
		}
		duplicates, err := in.store(&m)
		return &duplicates, err
	})
	calls.Handle(wire.OpCountCopies, rpc.Commits, func(r *rpc.Request) (wire.Message, error) {
		var m wire.CountCopies
		if err := r.Decode(&m); err != nil {
			return nil, err
		}
		copies, err := in.count(&m)
		return &copies, err
	})
}

// store commits the records that the partition lacks, and counts the others as duplicates. On
// success, all of them are durable.
func (in *inbox) store(m *wire.Copy) (wire.Copied, error) {
	// Copies in a purged incarnation would be discarded with it, behind the parent's cursor (F15).
	if !in.fanout.opts.MembershipValid() {
		return wire.Copied{}, errOutOfTouch
	}
	// Register before checking the link. A detach then either is seen here or waits for this commit
	// (F7).
	done := in.beginCommit()
	defer in.endCommit(done)

	at, err := in.addressOf(m.To)
	if err != nil {
		return wire.Copied{}, err
	}
	if m.ChildID != "" && m.ChildID != at.Incarnation {
		return wire.Copied{}, errPurged
	}
	result, err := in.fanout.engine.CommitHere(routing.Commit{At: at, Records: m.Records})
	duplicates := result.Had
	if err == nil && len(duplicates) > 0 {
		err = in.storeCollisions(at, m.Records, duplicates)
	}
	return wire.Copied{Count: int64(len(duplicates))}, err
}

// storeCollisions stores the records that the partition mistook for duplicates. A parent that has
// lost its tail reuses offsets, and after a quick repair or a clock step the timestamp in the
// origin can repeat too. Such a record gets an origin derived from its content, so a retry still
// stores it only once.
func (in *inbox) storeCollisions(
	at dispatch.Address, sent []segment.Record, duplicates []segment.Stored,
) error {
	log, err := in.fanout.engine.LogAt(at)
	if err != nil {
		return err
	}

	var collisions []segment.Record
	for _, r := range sent {
		offset, found := segment.FindStored(duplicates, r.Origin)
		if !found {
			continue
		}
		stored, err := log.View(offset)
		_, damaged := errors.AsType[*segment.CorruptError](err)
		if err != nil && !damaged {
			return err
		}
		// A damaged record cannot be compared, and a duplicate is better than a loss.
		if damaged || !sameContent(&stored, &r) {
			r.Origin = contentOrigin(&r)
			collisions = append(collisions, r)
		}
	}

	if len(collisions) > 0 {
		_, err = in.fanout.engine.CommitHere(routing.Commit{At: at, Records: collisions})
	}
	return err
}

// contentOrigin returns a second origin for a record whose own is taken. It mixes a checksum of the
// content into the low half of Origin.Log, which holds the commit time (see localSink.origin). Bit
// 31 of the checksum is forced on, so that the result always differs from the first origin, even if
// the checksum is 0.
func contentOrigin(r *segment.Record) record.Origin {
	sum := crc32.ChecksumIEEE(slices.Concat(r.Key, r.Payload, r.Fields.Stable()))
	origin := r.Origin
	origin.Log ^= uint64(sum | 1<<31)
	return origin
}

// sameContent ignores the fields if one record has none, because the child may have become tracked
// between two attempts at the same record. a, the stored one, may have been compacted.
func sameContent(a, b *segment.Record) bool {
	if a.IsTombstone() {
		return a.Fields.IsTombstoneOf(record.Record{Key: b.Key, Fields: b.Fields, Payload: b.Payload})
	}
	if !bytes.Equal(a.Key, b.Key) || !bytes.Equal(a.Payload, b.Payload) {
		return false
	}
	if len(a.Fields) == 0 || len(b.Fields) == 0 {
		return true
	}
	return bytes.Equal(a.Fields.Stable(), b.Fields.Stable())
}

// count returns how many copies of a range of the parent the partition has. See [Sink.Holds].
func (in *inbox) count(m *wire.CountCopies) (wire.Copied, error) {
	at, err := in.addressOf(m.In)
	if err != nil {
		return wire.Copied{}, err
	}
	log, err := in.fanout.engine.LogAt(at)
	if err != nil {
		return wire.Copied{}, err
	}

	var copies wire.Copied
	stored, err := log.Stored(m.From)
	for _, s := range stored {
		if offsetOf(s.Origin) < m.Below {
			copies.Count++
		}
	}
	return copies, err
}

// addressOf returns the address of a child partition. It rejects a link that has ended, or that
// this node does not know yet (F7).
func (in *inbox) addressOf(to wire.ChildPartition) (dispatch.Address, error) {
	state := in.fanout.store.State()
	if link, ok := state.Link(state.Parent(to.Child), to.Child); !ok || link.Epoch != to.Epoch {
		return dispatch.Address{}, metastore.ErrNotAttached
	}
	child, _ := state.Topic(to.Child)
	return dispatch.Address{Topic: child.Name, Incarnation: child.ID, Partition: to.Partition}, nil
}

func (in *inbox) beginCommit() *env.Event {
	done := in.fanout.env.NewEvent()
	in.mu.Lock()
	defer in.mu.Unlock()
	in.busy = append(in.busy, done)
	return done
}

func (in *inbox) endCommit(done *env.Event) {
	in.mu.Lock()
	in.busy = slices.DeleteFunc(in.busy, func(v *env.Event) bool { return v == done })
	in.mu.Unlock()
	done.Set()
}

// waitForCommits waits until the commits that are in flight now have ended, or until the deadline.
func (in *inbox) waitForCommits(until env.Instant) {
	in.mu.Lock()
	busy := slices.Clone(in.busy)
	in.mu.Unlock()
	for _, v := range busy {
		v.WaitUntil(until)
	}
}
