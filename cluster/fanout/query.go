package fanout

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine/dispatch"
	"narad/env"
	"narad/internal/metastore"
)

// Timeouts of the queries.
const (
	// flushBudget must exceed the 3 s for which a stuck partition can delay dispatch.
	flushBudget   = 10 * time.Second
	appliedBudget = 5 * time.Second
	statusBudget  = 2 * time.Second
)

// query is a request that goes to every live node, and the method with which each one serves it.
type query struct {
	op    wire.Op
	serve func(f *Fanout, q *wire.AboutParent, until env.Instant) ([]Partition, error)
}

var (
	barrierQuery = query{wire.OpBarrier, (*Fanout).serveBarrier}
	flushQuery   = query{wire.OpFlush, (*Fanout).serveFlush}
	cursorsQuery = query{wire.OpCursors, (*Fanout).serveCursors}
	hurryQuery   = query{wire.OpHurry, (*Fanout).serveHurry}
)

// Flush waits until each live node has committed the messages that it had accepted for a parent.
func (f *Fanout) Flush(parent metastore.Topic, budget time.Duration) error {
	_, err := f.askAll(flushQuery, parent, budget)
	return err
}

// waitForNodes waits until all nodes have applied the current links. The change is already
// committed, so an unresponsive node is not an error.
func (f *Fanout) waitForNodes() {
	_, _ = f.askAll(barrierQuery, metastore.Topic{}, appliedBudget)
}

// askAll queries every live node. It returns all responses and the first error.
func (f *Fanout) askAll(
	kind query, parent metastore.Topic, budget time.Duration,
) ([]Partition, error) {
	state := f.store.State()
	q := &wire.AboutParent{Parent: parent.Name, ID: parent.ID, Version: state.Sequence()}
	var peers []string
	var calls []*rpc.Pending
	for _, m := range state.Members() {
		isLivePeer := m.ID != f.opts.Node && !m.Dead && !m.Removed
		if f.opts.Calls != nil && isLivePeer {
			call := f.opts.Calls.Start(rpc.Call{Peer: m.ID, Op: kind.op, Body: q, Budget: budget})
			peers = append(peers, m.ID)
			calls = append(calls, call)
		}
	}

	found, failure := f.serveQuery(kind, q, f.env.Now().Add(budget))
	for i, call := range calls {
		var reply wire.ParentPartitions
		if err := call.Wait(&reply); err != nil {
			failure = cmp.Or(failure, fmt.Errorf("node %s: %w", peers[i], err))
			continue
		}
		found = append(found, reply.Partitions...)
	}
	return found, failure
}

func (f *Fanout) serveQueries(calls *rpc.Endpoint) {
	for _, kind := range []query{barrierQuery, flushQuery, cursorsQuery, hurryQuery} {
		calls.Handle(kind.op, rpc.Unbounded, func(r *rpc.Request) (wire.Message, error) {
			var q wire.AboutParent
			if err := r.Decode(&q); err != nil {
				return nil, err
			}
			found, err := f.serveQuery(kind, &q, r.Deadline)
			return &wire.ParentPartitions{Partitions: found}, err
		})
	}
}

var (
	errBehind       = errors.New("the node has not applied the latest metadata")
	errUndispatched = errors.New("accepted messages have not reached their partitions yet")
)

// awaitApplied waits until the engine has applied a metastore version.
func (f *Fanout) awaitApplied(version uint64, until env.Instant) bool {
	return f.opts.Calls == nil || f.engine.AwaitApplied(version, until)
}

// serveQuery serves a query once this node has applied the metadata that its sender had.
func (f *Fanout) serveQuery(kind query, q *wire.AboutParent, until env.Instant) ([]Partition, error) {
	if !f.awaitApplied(q.Version, until) {
		return nil, errBehind
	}
	return kind.serve(f, q, until)
}

// serveBarrier waits for the commits to children that are in progress.
func (f *Fanout) serveBarrier(_ *wire.AboutParent, until env.Instant) ([]Partition, error) {
	f.inbox.waitForCommits(until)
	return nil, nil
}

// serveFlush waits until the messages that this node has accepted are in the parent's partitions.
func (f *Fanout) serveFlush(q *wire.AboutParent, until env.Instant) ([]Partition, error) {
	// A spilled message has left the ingress WAL, but is not in its partition yet.
	ofParent := func(p dispatch.SpillLog) bool { return p.Incarnation == q.ID }
	if !f.engine.AwaitDispatched(until) || slices.ContainsFunc(f.engine.SpillLogs(), ofParent) {
		return nil, errUndispatched
	}
	return nil, nil
}

// serveHurry makes the parent's feeds stop lingering for a while.
func (f *Fanout) serveHurry(q *wire.AboutParent, _ env.Instant) ([]Partition, error) {
	for _, at := range f.partitionsHere(f.store.State(), q.Parent) {
		if d := f.feedOf(keyOf(at)); d != nil {
			d.noLingerUntil.Store(int64(f.env.Now().Add(noLingerFor)))
			d.loop.Wake()
		}
	}
	return nil, nil
}
