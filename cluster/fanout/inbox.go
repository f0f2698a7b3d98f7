package fanout

import (
	"bytes"
	"errors"
	"hash/crc32"
	"slices"
	"sync"

	"narad/engine"
	"narad/env"
	"narad/internal/metastore"
	"narad/internal/routing"
	"narad/internal/transport/rpc"
	"narad/internal/transport/wire"
	"narad/segment"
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
		had, err := in.store(&m)
		return &had, err
	})
	calls.Handle(wire.OpCountCopies, rpc.Commits, func(r *rpc.Request) (wire.Message, error) {
		var m wire.CountCopies
		if err := r.Decode(&m); err != nil {
			return nil, err
		}
		had, err := in.count(&m)
		return &had, err
	})
}

// store commits the records that the partition lacks. On success, all of them are durable.
func (in *inbox) store(m *wire.Copy) (had wire.Copied, err error) {
	defer in.leave(in.enter())
	at, err := in.addressOf(m.To)
	if err != nil {
		return had, err
	}
	receipt, err := in.fanout.engine.CommitHere(routing.Commit{At: at, Records: m.Records})
	if err == nil && len(receipt.Had) > 0 {
		err = in.storeCollisions(at, m.Records, receipt.Had)
	}
	return wire.Copied{Count: int64(len(receipt.Had))}, err
}

// storeCollisions stores the records that the partition mistook for duplicates. A parent that has
// lost its tail reuses offsets, and after a quick repair or a clock step the timestamp in the
// origin can repeat too. Such a record gets an origin derived from its content, so a retry still
// stores it only once.
func (in *inbox) storeCollisions(at engine.Address, sent []segment.Record, had []segment.Stored) error {
	log, err := in.fanout.engine.LogAt(at)
	if err != nil {
		return err
	}
	var fresh []segment.Record
	for _, r := range sent {
		offset, found := segment.FindStored(had, r.Origin)
		if !found {
			continue
		}
		stored, err := log.View(offset)
		if _, damaged := errors.AsType[*segment.CorruptError](err); err != nil && !damaged {
			return err
		}
		if err != nil || !sameContent(&stored, &r) {
			r.Origin.Log ^= uint64(crc32.ChecksumIEEE(slices.Concat(r.Key, r.Payload, stableFields(&r))) | 1<<31)
			fresh = append(fresh, r)
		}
	}
	if len(fresh) > 0 {
		_, err = in.fanout.engine.CommitHere(routing.Commit{At: at, Records: fresh})
	}
	return err
}

// sameContent ignores the fields if one record has none, because the child may have become tracked
// between two attempts at the same record.
func sameContent(a, b *segment.Record) bool {
	return bytes.Equal(a.Key, b.Key) && bytes.Equal(a.Payload, b.Payload) &&
		(len(a.Fields) == 0 || len(b.Fields) == 0 || bytes.Equal(stableFields(a), stableFields(b)))
}

// stableFields returns the fields that are equal in all attempts at a record. Those for
// deduplication may differ, and a later attempt has less of its delay left.
func stableFields(r *segment.Record) []byte { return r.Fields.WithoutDedup().WithDelay(0) }

func (in *inbox) count(m *wire.CountCopies) (had wire.Copied, err error) {
	at, err := in.addressOf(m.In)
	if err != nil {
		return had, err
	}
	log, err := in.fanout.engine.LogAt(at)
	if err != nil {
		return had, err
	}
	stored, err := log.Stored(m.From)
	for _, s := range stored {
		if offsetOf(s.Origin) < m.Below {
			had.Count++
		}
	}
	return had, err
}

// addressOf rejects links that this node does not know, or does not know yet.
func (in *inbox) addressOf(to wire.ChildPartition) (engine.Address, error) {
	state := in.fanout.store.State()
	if link, ok := state.Link(state.Parent(to.Child), to.Child); !ok || link.Epoch != to.Epoch {
		return engine.Address{}, metastore.ErrNotAttached
	}
	child, _ := state.Topic(to.Child)
	return engine.Address{Topic: child.Name, Incarnation: child.ID, Partition: to.Partition}, nil
}

func (in *inbox) enter() *env.Event {
	done := in.fanout.env.NewEvent()
	in.mu.Lock()
	defer in.mu.Unlock()
	in.busy = append(in.busy, done)
	return done
}

func (in *inbox) leave(done *env.Event) {
	in.mu.Lock()
	in.busy = slices.DeleteFunc(in.busy, func(v *env.Event) bool { return v == done })
	in.mu.Unlock()
	done.Set()
}

// settle waits for the in-flight commits or the deadline.
func (in *inbox) settle(until env.Instant) {
	in.mu.Lock()
	busy := slices.Clone(in.busy)
	in.mu.Unlock()
	for _, v := range busy {
		v.WaitUntil(until)
	}
}
