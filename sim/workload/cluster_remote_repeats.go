package workload

import (
	"fmt"
	"time"

	"narad/cluster/fanout"
	"narad/env"
	"narad/internal/base"
	"narad/internal/dispatch"
	"narad/internal/metastore"
	"narad/internal/topicdir"
	"narad/sim/check"
)

// This file checks the duplicates at a remote child (INV-33). Each needs a cause, and a cause only
// makes a new worker start from a saved cursor. So whatever the faults:
//
//   - no worker sends a record that a saved cursor of its lineage has passed, and
//   - no worker sends a record again, unless the response was lost.

// saveTime is how soon a healthy node saves a cursor: a second, and the time for two writes.
const saveTime = 2 * time.Second

// remoteSource is what has happened to one partition of the parent.
type remoteSource struct {
	cursor     int64             // the offset after the last batch that was reported as copied
	takeoverAt env.Instant       // when it was last taken over
	deposed    map[string]bool   // the nodes that lost it in a takeover and have not regained it
	lineages   map[string]uint64 // in which each node last owned it
	saved      map[cursorLine]int64
	workers    map[*check.Node]*remoteWorker // the latest of each node
}

// cursorLine identifies a cursor that never moves back once it is saved. A move carries it along,
// but a takeover starts another from the promoted copy, and leaves this one to the former owner.
type cursorLine struct {
	link    string // its epoch
	lineage uint64
}

// remoteWorker is a fan-out worker that sends one partition to the remote cluster.
type remoteWorker struct {
	task        int64
	line        cursorLine
	from, below int64          // its latest batch
	confirmed   map[int64]bool // the offsets for which it got a 202
	// The cursor had reached unsaved at unsavedAt, which is 0 if no save is awaited.
	unsaved   int64
	unsavedAt env.Instant
}

// arrival records when the remote cluster stored a message.
type arrival struct {
	count int
	first env.Instant
	lost  int // responses to it that were lost, each of which excuses one repeat
	from  []*check.Node
}

func (c *remoteCluster) source(id base.Incarnation, partition int32) *remoteSource {
	at := dispatch.Address{Topic: c.parent, Incarnation: id, Partition: partition}
	if c.sources[at] == nil {
		c.sources[at] = &remoteSource{
			deposed:  map[string]bool{},
			lineages: map[string]uint64{},
			saved:    map[cursorLine]int64{},
			workers:  map[*check.Node]*remoteWorker{},
		}
	}
	return c.sources[at]
}

// seeWorker follows the batches of the link's workers. The judge checks replicated parents.
func (c *remoteCluster) seeWorker(n *check.Node, e any) {
	if c.replicas != nil {
		return
	}
	switch v := e.(type) {
	case fanout.Sending:
		if v.Child == remoteName {
			c.sending(n, v)
		}
	case fanout.Copied:
		if v.Child == remoteName {
			s := c.source(v.Parent.Incarnation, v.Parent.Partition)
			s.cursor = v.Below
			if w := s.workers[n]; w.unsavedAt == 0 {
				w.unsaved, w.unsavedAt = v.Below, c.w.Now()
			}
		}
	}
}

// sending checks a batch against the saved cursor, and that the cursor is saved in time.
func (c *remoteCluster) sending(n *check.Node, v fanout.Sending) {
	s := c.source(v.Parent.Incarnation, v.Parent.Partition)
	w, task := s.workers[n], c.w.Current().ID()
	if w == nil || w.task != task {
		line := cursorLine{v.Epoch, s.lineages[n.Name()]}
		w = &remoteWorker{task: task, line: line, confirmed: map[int64]bool{}}
		s.workers[n] = w
	}
	w.from, w.below = v.From, v.Below

	durable := c.durableCursor(n, v.Parent, w.line)
	saved := max(s.saved[w.line], durable)
	s.saved[w.line] = saved
	if v.From < saved {
		c.fail("INV-33", "%s sends partition %d to the remote cluster from offset %d, although the "+
			"cursor was saved at %d", n.Name(), v.Parent.Partition, v.From, saved)
	}

	if w.unsavedAt == 0 || c.w.Now().Sub(w.unsavedAt) < saveTime {
		return
	}
	if durable < w.unsaved && !c.check.Excuse("late cursor", c.check.Cause(w.unsavedAt, n)) {
		c.fail("INV-33", "%s has not saved the remote child's cursor in partition %d for %v, so a "+
			"crash would repeat that much", n.Name(), v.Parent.Partition, c.w.Now().Sub(w.unsavedAt))
	}
	w.unsavedAt = 0
}

// durableCursor returns the offset from which n would resume after a power loss, or 0.
func (c *remoteCluster) durableCursor(n *check.Node, at dispatch.Address, line cursorLine) int64 {
	b, _ := n.Machine.Disk().DurableFile(
		fmt.Sprintf("data/topics/%s/p%05d/%s", at.Topic, at.Partition, topicdir.CursorsName))
	var file topicdir.Cursors
	if topicdir.CursorsFile.Decode(b, &file) != nil || file.Incarnation != at.Incarnation {
		return 0
	}
	for _, cursor := range file.Cursors {
		switch {
		case cursor.Epoch != line.link:
		case file.Lineage == line.lineage:
			return cursor.Next
		default: // the cursor of a promoted copy holds as far as the two logs agree
			return min(cursor.Next, c.quorum.State().Common(metastore.PartitionEpoch{
				Topic: at.Topic, Partition: at.Partition, Epoch: file.Lineage,
			}))
		}
	}
	return 0
}

// checkResent checks that a message is a record of a batch in progress, and that the batch's worker
// does not know the remote cluster to have that record.
func (c *remoteCluster) checkResent(id int, sender *check.Node, responseLost bool) {
	var worker *remoteWorker
	var due []int64
	for _, k := range c.records[id] {
		w := c.source(k.Incarnation, k.Key.Partition).workers[sender]
		if w != nil && w.from <= k.Offset && k.Offset < w.below && !w.confirmed[k.Offset] {
			worker, due = w, append(due, k.Offset)
		}
	}
	switch len(due) {
	case 0:
		c.fail("INV-33", "%s sent message %d to the remote cluster, although its worker had got a "+
			"202 for it, or had not read it", sender.Name(), id)
	case 1: // a request does not tell several records of one message apart
		worker.confirmed[due[0]] = !responseLost
	}
}

// duplicateCause returns why a message may have been repeated that many times, this time by sender,
// or "". A takeover counts only for the records of its partition. A move alone is no cause, because
// it carries the cursors, and even with a failed batch it repeats nothing below them.
func (c *remoteCluster) duplicateCause(id, repeats int, sender *check.Node) check.Cause {
	a := c.received[id]
	var promoted, deposed, aboveCursor bool
	for _, k := range c.records[id] {
		s := c.source(k.Incarnation, k.Key.Partition)
		promoted = promoted || s.takeoverAt >= a.first
		deposed = deposed || s.deposed[sender.Name()]
		aboveCursor = aboveCursor || k.Offset >= s.cursor
	}

	// Another lane of the same batch may have failed before the message arrived.
	const batchTime = time.Second
	absence := c.check.Cause(a.first, sender)
	switch cause := c.check.Cause(a.first, a.from...); {
	case repeats <= a.lost:
		return "lost response"
	case promoted:
		return "parent copy promoted"
	case deposed && (absence == check.Down || absence == check.Paused):
		// It resumes from its own cursor, and finishes that batch after it learns of the takeover.
		return "former owner returned after a promotion"
	case cause != check.Move && cause != check.Membership:
		return cause
	case aboveCursor && c.failedAt >= a.first.Add(-batchTime):
		return "a move interrupted a failed batch"
	case !c.check.Prompt:
		return check.Delays
	}
	return ""
}
