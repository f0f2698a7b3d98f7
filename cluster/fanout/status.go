package fanout

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"narad/env"
	"narad/internal/dispatch"
	"narad/internal/metastore"
	"narad/internal/transport/rpc"
	"narad/internal/transport/wire"
)

// Timeouts for queries to all nodes. A stuck partition holds back the WAL for 3 s.
const (
	flushBudget   = 10 * time.Second
	appliedBudget = 5 * time.Second
	statusBudget  = 2 * time.Second
)

// Partition describes a parent partition and its running cursors.
type Partition = wire.ParentPartition

// Child describes a link and its progress.
type Child struct {
	metastore.Link
	Parent  string
	Lag     int64 // records of the parent that the cursors have not passed
	Dropped int64 // records that the parent lost before they were copied
	// Complete is set if the counts cover all partitions and every message that live nodes have
	// accepted.
	Complete   bool
	Partitions []Progress
}

// Progress is the state of a link in one partition.
type Progress struct {
	Of *Partition
	wire.ChildCursor
}

// Lag returns the number of records that the cursor has not passed.
func (p Progress) Lag() int64 { return max(p.Of.End-p.Next, 0) }

// progressOf returns a link's cursor. One that is not running yet is at its attach point.
func progressOf(link metastore.Link, p *Partition) Progress {
	for _, c := range p.Cursors {
		if c.Epoch == link.Epoch {
			return Progress{p, c}
		}
	}
	return Progress{p, wire.ChildCursor{Next: link.Start(p.Partition).Offset}}
}

// lagFlush is how long Children waits for accepted messages to be dispatched. Without it, a lag of
// 0 right after a produce would be meaningless.
const lagFlush = time.Second

// Children queries all nodes and describes a parent's links.
func (f *Fanout) Children(parent metastore.Topic) []Child {
	links := f.store.State().Children(parent.Name)
	if len(links) == 0 {
		return nil
	}
	flushed := f.Flush(parent, lagFlush) == nil
	all := describe(parent.Name, links, f.partitionStatus(parent))
	for i := range all {
		all[i].Complete = all[i].Complete && flushed
	}
	return all
}

// Here describes all links, counting only the partitions that this node owns.
func (f *Fanout) Here() (all []Child) {
	state := f.store.State()
	for _, name := range state.TopicNames() {
		if links := state.Children(name); len(links) > 0 {
			parent, _ := state.Topic(name)
			partitions := inOrder(parent, f.partitionsOf(state, name))
			all = append(all, describe(name, links, partitions)...)
		}
	}
	return all
}

// describe sums each link's progress over the partitions. A nil partition was not reported.
func describe(parent string, links []metastore.Link, partitions []*Partition) (all []Child) {
	for _, link := range links {
		c := Child{Link: link, Parent: parent, Complete: !slices.Contains(partitions, nil)}
		for _, p := range partitions {
			if p != nil {
				at := progressOf(link, p)
				c.Lag += at.Lag()
				c.Dropped += at.Dropped
				c.Partitions = append(c.Partitions, at)
			}
		}
		all = append(all, c)
	}
	return all
}

// partitionStatus describes each of a parent's partitions. An entry is nil if no node reported it.
func (f *Fanout) partitionStatus(parent metastore.Topic) []*Partition {
	if now, _ := f.store.Get(parent.Name); now.ID == parent.ID {
		parent = now // it may have grown
	}
	found, _ := f.askAll(wire.OpCursors, parent, statusBudget)
	return inOrder(parent, found)
}

// inOrder indexes reports by partition, leaving nil where there is none.
func inOrder(parent metastore.Topic, found []Partition) []*Partition {
	all := make([]*Partition, parent.Partitions)
	for i, p := range found {
		if p.Partition < 0 || p.Partition >= parent.Partitions {
			continue
		}
		// A leader that has been replaced may report too, until it finds out.
		if other := all[p.Partition]; other == nil || !parent.Replicated() || p.End > other.End {
			all[p.Partition] = &found[i]
		}
	}
	return all
}

// Flush waits until each live node has committed the messages that it had accepted for a parent.
func (f *Fanout) Flush(parent metastore.Topic, budget time.Duration) error {
	_, err := f.askAll(wire.OpFlush, parent, budget)
	return err
}

// waitForNodes waits until all nodes have applied the current links. The change is already
// committed, so an unresponsive node is not an error.
func (f *Fanout) waitForNodes() {
	_, _ = f.askAll(wire.OpBarrier, metastore.Topic{}, appliedBudget)
}

// askAll queries every live node. It returns all responses and the first error.
func (f *Fanout) askAll(op wire.Op, parent metastore.Topic, budget time.Duration) ([]Partition, error) {
	state := f.store.State()
	q := &wire.AboutParent{Parent: parent.Name, ID: parent.ID, Version: state.Sequence()}
	var peers []string
	var calls []*rpc.Pending
	for _, m := range state.Members() {
		isLivePeer := m.ID != f.opts.Node && !m.Dead && !m.Removed
		if f.opts.Calls != nil && isLivePeer {
			call := f.opts.Calls.Start(rpc.Call{Peer: m.ID, Op: op, Body: q, Budget: budget})
			peers = append(peers, m.ID)
			calls = append(calls, call)
		}
	}

	found, failure := f.respond(op, q, f.env.Now().Add(budget))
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
	for _, op := range []wire.Op{wire.OpBarrier, wire.OpFlush, wire.OpCursors, wire.OpHurry} {
		calls.Handle(op, rpc.Unbounded, func(r *rpc.Request) (wire.Message, error) {
			var q wire.AboutParent
			if err := r.Decode(&q); err != nil {
				return nil, err
			}
			found, err := f.respond(op, &q, r.Deadline)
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

// respond handles one node's part of askAll.
func (f *Fanout) respond(op wire.Op, q *wire.AboutParent, until env.Instant) ([]Partition, error) {
	if !f.awaitApplied(q.Version, until) {
		return nil, errBehind
	}
	switch op {
	case wire.OpBarrier:
		f.inbox.waitForCommits(until)
	case wire.OpFlush:
		// A spilled message has left the ingress WAL, but is not in its partition yet.
		ofParent := func(p dispatch.SpillLog) bool { return p.Incarnation == q.ID }
		if !f.engine.AwaitDispatched(until) || slices.ContainsFunc(f.engine.SpillLogs(), ofParent) {
			return nil, errUndispatched
		}
	case wire.OpHurry:
		for _, at := range f.partitionsHere(f.store.State(), q.Parent) {
			if d := f.feedOf(keyOf(at)); d != nil {
				d.noLingerUntil.Store(int64(f.env.Now().Add(noLingerFor)))
				d.loop.Wake()
			}
		}
	case wire.OpCursors:
		// A sealed partition may have a new owner, which has committed what a flush waited for.
		if slices.ContainsFunc(f.partitionsHere(f.store.State(), q.Parent), f.mayHaveMoved) {
			if err := f.store.Confirm(); err != nil {
				return nil, err
			}
		}
		state := f.store.State()
		if t, _ := state.Topic(q.Parent); t.ID == q.ID {
			return f.partitionsOf(state, q.Parent), nil
		}
	}
	return nil, nil
}

// mayHaveMoved reports whether a partition may be sealed for a move. A replicated one never moves.
func (f *Fanout) mayHaveMoved(at dispatch.Address) bool {
	log, err := f.engine.PartitionStatus(at)
	return (err != nil || log.Sealed) && log.Term == 0
}

// partitionsOf describes a topic's readable local partitions.
func (f *Fanout) partitionsOf(state *metastore.State, name string) (all []Partition) {
	for _, at := range f.partitionsHere(state, name) {
		_ = f.engine.LoadStats(name, at.Partition) // loads the frontier; errors resurface below
		log, err := f.engine.PartitionStatus(at)
		if err != nil {
			continue
		}
		p := Partition{
			Partition: at.Partition, Node: f.opts.Node, Oldest: log.Oldest, Frontier: -1,
			End: log.HighWatermark, Lineage: assignmentOf(state, keyOf(at)).LogLineage(),
		}
		if log.ConsumerKnown {
			p.Frontier = log.Committed
		}
		if d := f.feedOf(keyOf(at)); d != nil && d.current(state) {
			p.Cursors = d.cursors()
		}
		all = append(all, p)
	}
	return all
}

// cursors describes the feed's running cursors.
func (d *feed) cursors() (all []wire.ChildCursor) {
	nowMs := d.fanout.env.Wall().UnixMilli()
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, w := range d.workers {
		c := wire.ChildCursor{
			Epoch: w.name.Epoch, Next: w.cursor.Next, Dropped: w.cursor.Dropped,
			Failing: w.failing, Detail: w.sink.Detail(),
		}
		if w.headMs != 0 {
			c.AgeMs = max(nowMs-w.headMs, 0)
		}
		all = append(all, c)
	}
	return all
}
