package workload

import (
	"slices"
	"strings"

	"narad/cluster"
	"narad/cluster/fanout"
	"narad/cluster/group"
	clusternode "narad/cluster/node"
	"narad/engine"
	"narad/engine/event"
	"narad/segment"
	"narad/sim"
	"narad/sim/check"
)

// The models of check.Node assume one copy of each partition, ordinary leases, and disks that never
// go back in time. This file has the checks for all workloads that break one of those assumptions,
// and so must be judged from the outside. The checks read the simulated disks: a replicated message
// must be durable on a majority at its 202, a Raft vote must be durable, and saved or compacted
// files must have the right contents. Such a workload adds a checker of its own only for the
// guarantees of its own feature.

// outside is the state of the checks in this file.
type outside struct {
	disks check.Majority

	leading map[*node][]int // the groups that each node believes that it leads
}

// observe adds the listeners for a member whose checker gets only coarse events.
func (n *node) observe(o *clusternode.Options) {
	r, next := n.run, o.Engine.Listener
	o.Engine.Listener = func(v engine.Event) {
		switch v := v.(type) {
		case event.ReplicaSaved:
			r.watch.event(r, n.m, n.boots, v)
			r.checkSaved(n, v)
			return // the event holds a whole journal, which is too long for the log
		case event.Log:
			if c, ok := v.Event.(segment.Compacting); ok {
				r.verify(errOf(check.Rewritten(n.m.Disk(), directoryOf(v.Key), c)))
				n.check.Goal("RCL-06 compacted")
			}
		}
		next(v)
	}
	above := func(v any) {
		r.watch.above(n, v)
		if r.w.Logging() {
			r.w.Logf("%T %+v", v, v)
		}
		if v, ok := v.(group.Event); ok {
			n.seeGroup(v)
		}
	}
	o.Listener = func(v cluster.Event) { above(v) }
	o.Fanout.Event = func(v fanout.Event) { above(v) }
}

func (n *node) seeGroup(v group.Event) {
	n.recordGroup(v)
	switch r := n.run; v.Kind {
	case group.Voted:
		r.verify(r.disks.Voted(n.m, v))
	case group.Leading:
		r.leading[n] = append(r.leading[n], v.Group)
	case group.SteppedDown:
		r.leading[n] = slices.DeleteFunc(r.leading[n], func(g int) bool { return g == v.Group })
	case group.Discarded:
		// A node that discards its Raft log gets the data back from the other replicas, so no
		// client would notice. Only this check does.
		if v.Group < 0 && !r.mayBeDamaged() {
			r.fail("REP-02", "%s has given up a Raft log that nothing has damaged: %v", n, v.Err)
		}
	}
}

// producing is called before one attempt to produce a batch. If the topic is replicated, it looks
// for the messages on the disks until end is called. The node's process must call accepted at the
// instant of a 202, which checks that a majority has them durably.
func (r *run) producing(batch []engine.Message, replicated bool) (accepted, end func()) {
	var ids []int
	for _, m := range batch {
		// A restore may replace any log with an older one, so those runs are not checked.
		if replicated && !r.uses(restoring) {
			id, err := check.MessageID(m.Payload)
			r.verify(err)
			ids = append(ids, id)
			r.disks.Sending(id, m.Payload)
		}
	}
	accepted = func() {
		for _, n := range r.nodes {
			if slices.ContainsFunc(ids, r.disks.Lacks) {
				r.disks.Inspect(n.m.Disk())
			}
		}
		for _, id := range ids {
			r.verify(r.disks.Accepted(id))
		}
	}
	return accepted, func() {
		for _, id := range ids {
			r.disks.Ended(id)
		}
		ids = nil // the client may have given up, and be sending the messages again
	}
}

// beforeFileCall notes the messages in a Raft log before one of its files is removed or renamed.
// They may have counted towards a majority whose 202 is still to come.
func (n *node) beforeFileCall(op sim.Op, file string) {
	if (op == sim.OpRemove || op == sim.OpRename) && strings.Contains(file, check.RaftLogDir) {
		n.run.disks.Inspect(n.m.Disk())
	}
}

func (r *run) verify(err error) {
	if err != nil {
		r.w.Fail(err)
	}
}
