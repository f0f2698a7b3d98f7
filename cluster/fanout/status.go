package fanout

import (
	"slices"
	"time"

	"narad/cluster/transport/wire"
	"narad/engine/dispatch"
	"narad/env"
	"narad/internal/metastore"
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
	Starting bool // the cursor is not running yet, and so may be further than it seems
}

// Lag returns the number of records that the cursor has not passed.
func (p Progress) Lag() int64 { return max(p.Of.End-p.Next, 0) }

// progressOf returns a link's cursor. One that is not running yet is at its attach point.
func progressOf(link metastore.Link, p *Partition) Progress {
	for _, c := range p.Cursors {
		if c.Epoch == link.Epoch {
			return Progress{Of: p, ChildCursor: c}
		}
	}
	start := wire.ChildCursor{Next: link.Start(p.Partition).Offset}
	return Progress{Of: p, ChildCursor: start, Starting: true}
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

// copiesWait is how long AwaitCopies waits for records that are due.
const copiesWait = time.Second

// AwaitCopies waits briefly for a child to copy the records that its parent has now, and reports
// whether it is known to have them all.
func (f *Fanout) AwaitCopies(child string) bool {
	state, deadline := f.store.State(), f.env.Now().Add(copiesWait)
	parent, _ := state.Topic(state.Parent(child))
	link, attached := state.Link(parent.Name, child)
	if !attached {
		return true
	}
	goals := f.partitionStatus(parent)
	latest := goals
	for dueLag([]metastore.Link{link}, latest, goals) > 0 && f.env.Now() < deadline {
		latest = f.hurry(parent)
	}
	for i, goal := range goals {
		if goal == nil || i >= len(latest) || latest[i] == nil || progressOf(link, latest[i]).Next < goal.End {
			return false
		}
	}
	return true
}

// Cursors returns the first offset that a child has not copied, for each partition of its parent
// that some node has reported.
func (f *Fanout) Cursors(child string) map[int32]int64 {
	state := f.store.State()
	parent, _ := state.Topic(state.Parent(child))
	link, attached := state.Link(parent.Name, child)
	if !attached {
		return nil
	}
	next := map[int32]int64{}
	for _, p := range f.partitionStatus(parent) {
		if p != nil {
			next[p.Partition] = progressOf(link, p).Next
		}
	}
	return next
}

// hurry has a parent's feeds copy at once, and describes its partitions a moment later.
func (f *Fanout) hurry(parent metastore.Topic) []*Partition {
	_, _ = f.askAll(hurryQuery, parent, noLingerFor) // a node that misses it lingers as usual
	f.env.Sleep(catchUpPoll)
	return f.partitionStatus(parent)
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
	if current, _ := f.store.Get(parent.Name); current.ID == parent.ID {
		parent = current // it may have grown
	}
	found, _ := f.askAll(cursorsQuery, parent, statusBudget)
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

// serveCursors describes this node's partitions of a parent.
func (f *Fanout) serveCursors(q *wire.AboutParent, _ env.Instant) ([]Partition, error) {
	// A sealed partition may have a new owner, which has committed what a flush waited for.
	if slices.ContainsFunc(f.partitionsHere(f.store.State(), q.Parent), f.mayHaveMoved) {
		if err := f.store.Confirm(); err != nil {
			return nil, err
		}
	}
	state := f.store.State()
	if t, _ := state.Topic(q.Parent); t.ID != q.ID {
		return nil, nil
	}
	return f.partitionsOf(state, q.Parent), nil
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
