package fanout

import (
	"slices"
	"sync"

	"narad/cluster/rpc"
	"narad/cluster/wire"
	"narad/engine"
	"narad/env"
	"narad/metastore"
)

// inbox stores copies in the partitions of children that this node owns.
type inbox struct {
	fanout *Fanout

	mu   sync.Mutex   // guards busy
	busy []*env.Event // one for each commit under way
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

// store commits the records that the partition lacks. After nil it has all of them durably.
func (in *inbox) store(m *wire.Copy) (had wire.Copied, err error) {
	defer in.leave(in.enter())
	at, err := in.addressOf(m.To)
	if err != nil {
		return had, err
	}
	receipt, err := in.fanout.engine.CommitHere(engine.Commit{At: at, Records: m.Records})
	return wire.Copied{Count: int64(len(receipt.Had))}, err
}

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

// addressOf refuses a link that this node does not know, or not yet.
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

// settle waits for the commits that are under way, or until the clock reaches until.
func (in *inbox) settle(until env.Instant) {
	in.mu.Lock()
	busy := slices.Clone(in.busy)
	in.mu.Unlock()
	for _, v := range busy {
		v.WaitUntil(until)
	}
}
