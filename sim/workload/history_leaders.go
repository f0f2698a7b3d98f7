package workload

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"narad/cluster/group"
	"narad/engine"
	"narad/sim/history"
)

// This file records the changes of a replicated partition's leader in the history: as a move, which
// may undo nothing, or as a failover that lasts no longer than the guarantees allow.

// partitionsOf returns the partitions of a group. Here, as in their events, groups count from 0.
// The metadata counts them from 1.
func (h *recorder) partitionsOf(group int) []history.Partition {
	hit, state := noPartitions, h.metadata()
	for _, topic := range state.TopicNames() {
		for index, a := range state.Placement(topic).All() {
			if a.Group == group+1 {
				hit = append(hit, history.Partition{Topic: topic, Index: int(index)})
			}
		}
	}
	return hit
}

// The guarantees let a leader go on serving for this long without a majority: if it is cut off, and
// if its disk or process is stalled.
const (
	cutOffLeaderTime  = 2 * time.Second
	stalledLeaderTime = 6 * time.Second
)

// frozenLeaderTime is the pause after which a leader serves nothing until it has confirmed that it
// still leads.
const frozenLeaderTime = 1200 * time.Millisecond

// recordGroup takes each event of n's groups, before run.leading is updated.
func (n *node) recordGroup(v group.Event) {
	switch v.Kind {
	case group.Leading:
		if n.commits == nil {
			n.commits = map[int]*commitWatch{}
		}
		n.commits[v.Group] = &commitWatch{}
		for _, old := range n.history.nodes {
			if old != n && slices.Contains(n.run.leading[old], v.Group) {
				old.recordDeposed(v.Group)
			}
		}
	case group.SteppedDown:
		n.recordStepDown(v.Group)
	}
}

// recordDeposed is called when another node begins to lead a group that n still believes it leads.
// The change of leader lasts until n steps down, but no longer than the guarantees allow.
func (n *node) recordDeposed(group int) {
	reason := openFault{what: stillLeading, number: group}
	if _, found := n.openFaults[reason]; found {
		return
	}
	i := n.recordLeaderChange(group)
	h, f := n.history, &n.history.Faults[i]
	switch {
	case f.End < h.now(): // it should have stopped already
	case n.frozenUntil >= h.now(): // it can no longer confirm that it leads
	case h.blockedSince(n) < h.now() || n.flakySince() < h.now():
		f.End += stalledLeaderTime
	default:
		const tick = 100 * time.Millisecond // at which a leader checks its quorum
		f.End = max(f.End, h.aloneSince(group, n)+cutOffLeaderTime+tick)
	}
	if n.openFaults == nil {
		n.openFaults = map[openFault]int{}
	}
	n.openFaults[reason] = i
}

// aloneSince returns when the leader of a group lost touch with the last of its followers, or the
// current time if it may still reach one. An earlier cut of another link has not cost it its
// majority.
func (h *recorder) aloneSince(group int, leader *node) (since time.Duration) {
	for _, follower := range h.replicasOf(group, leader) {
		if follower == leader {
			continue
		}
		lost := h.now()
		for _, link := range [][2]string{{leader.name, follower.name}, {follower.name, leader.name}} {
			if i, found := h.cuts[link]; found && h.Faults[i].End >= h.now() {
				lost = min(lost, h.Faults[i].Start)
			}
		}
		if last := len(follower.outages) - 1; last >= 0 && follower.outages[last].until == history.Never {
			lost = min(lost, follower.outages[last].from)
		}
		since = max(since, lost)
	}
	return since
}

func (n *node) recordStepDown(group int) {
	if _, deposed := n.openFaults[openFault{what: stillLeading, number: group}]; deposed {
		n.endFault(openFault{what: stillLeading, number: group})
	} else {
		n.recordLeaderChange(group)
	}
}

// recordLeaderChange records that n loses a group now, and returns the fault's index. A failover
// may undo recent acks, so the change counts as one only if some fault can have caused it.
// Otherwise it is recorded as a graceful handover, which may undo nothing, even if the node did
// fail over. A leader that loses its group for no reason thus gets no waiver.
func (n *node) recordLeaderChange(group int) int {
	if h := n.history; !h.wasTroubled(group, n) {
		return h.add(history.Move, n.name, 0, h.partitionsOf(group))
	}
	return n.recordFailover(group)
}

// recordFailover records a failover that ends now. It began at the earliest time at which n may
// have stopped committing, because any ack since then may be lost. That is when n was blocked, a
// replica became unreachable, all followers were blocked, or flaky links had cut n off from all of
// them. But a leader that commits nothing must stop serving. So the failover covers neither the
// acks from long before n last served, nor those that n has taken when it should have stopped.
func (n *node) recordFailover(group int) int {
	h := n.history
	start := h.blockedSince(n)
	blocked := map[string]time.Duration{} // since when each follower could store nothing
	// A flaky link counts only from the time at which n had a good link to no follower.
	anyFlaky, allOutOfTouch := h.now(), time.Duration(0)
	for _, replica := range h.replicasOf(group, n) {
		start = min(start, max(h.unreachableSince(replica), h.now()-cutOffLeaderTime))
		anyFlaky = min(anyFlaky, replica.flakySince())
		if replica != n {
			allOutOfTouch = max(allOutOfTouch, min(n.flakySince(), replica.flakySince(), h.unreachableSince(replica)))
			since := h.blockedSince(replica)
			if !replica.inService() {
				since = h.unreachableSince(replica)
			}
			blocked[replica.name] = since
		}
	}
	if len(blocked) > 0 {
		start = min(start, slices.Max(slices.Sorted(maps.Values(blocked))))
	}
	start = min(start, max(anyFlaky, allOutOfTouch))
	i := h.add(history.Failover, n.name, 0, h.partitionsOf(group))
	f := &h.Faults[i]
	// On slow disks, an ack may wait that long for the commit before its own, and then for its own.
	f.Start = max(start, h.lastServed(f.Partitions, start)-2*stalledLeaderTime)
	if w := n.commits[group]; w != nil && w.overdueAt > 0 {
		f.Start, f.End = min(f.Start, w.stuckSince), w.overdueAt-1
	}
	if len(blocked) > 2 {
		n.extendIfStuck(i, group, blocked)
	}
	return i
}

// extendIfStuck handles a failover while a replica is being replaced. Its successor may not vote
// yet, so two blocked voters can be enough to stop the leader. The failover begins with them if the
// leader has in fact committed nothing since it took an ack.
func (n *node) extendIfStuck(fault, group int, blocked map[string]time.Duration) {
	w, member := n.commits[group], n.member
	if w == nil || w.stuckSince == 0 || member == nil {
		return
	}
	seats := n.history.metadata().Group(group + 1).Holders()
	n.run.w.Go("recorder", func() { // the group emits its events with its lock held
		status := member.ReplicaStatus(group + 1)
		var voters []time.Duration // since when each has been blocked
		for _, seat := range seats {
			since, follows := blocked[seat.Member]
			if follows && slices.Contains(status.Electorate, seat.ID) {
				voters = append(voters, since)
			}
		}
		slices.Sort(voters)
		if f := &n.history.Faults[fault]; len(voters) >= 2 && status.Commit == w.index {
			f.Start = min(f.Start, max(voters[1], w.stuckSince))
		}
	})
}

// commitWatch follows the commits of a leader, as far as its clients' acks show them.
type commitWatch struct {
	index uint64
	// stuckSince is when it took the first ack since it committed index, and overdueAt when it took
	// one although it had committed nothing for too long. Both are 0 until then.
	stuckSince, overdueAt time.Duration
}

// watchCommits is called before an ack in a partition. Call acked if that ack succeeds.
func (h *recorder) watchCommits(topic string, partition int32) (acked func()) {
	placement := h.state.Placement(topic)
	if h.Nodes == 1 || partition < 0 || int(partition) >= placement.Len() || !placement.Of(partition).Replicated() {
		return func() {}
	}
	group, began := placement.Of(partition).Group-1, h.now()
	n := h.onlyLeader(group)
	if n == nil || n.commits[group] == nil {
		return func() {}
	}
	w, index := n.commits[group], n.member.ReplicaStatus(group+1).Commit
	return func() {
		switch {
		case h.onlyLeader(group) != n || index < w.index:
		case index > w.index || w.stuckSince == 0:
			*w = commitWatch{index: index, stuckSince: h.now()}
		case w.overdueAt == 0 && began > w.stuckSince+stalledLeaderTime:
			// A task that is held back may propose the ack, or notice that it is stuck, that much
			// later.
			if began > w.stuckSince+stalledLeaderTime+min(n.stalledSince(w.stuckSince), stalledLeaderTime) {
				w.overdueAt = began
			}
		}
	}
}

// onlyLeader returns the node that believes that it leads a group, or nil if none or several do.
func (h *recorder) onlyLeader(group int) (leader *node) {
	for _, n := range h.nodes {
		if !slices.Contains(h.run.leading[n], group) {
			continue
		}
		if leader != nil || n.engine == nil {
			return nil
		}
		leader = n
	}
	return leader
}

// lastServed returns the start of the last call since the given time that one of the partitions has
// served, or else that time. A leader may have served a call that then stalled, so its end says
// nothing.
func (h *recorder) lastServed(partitions []history.Partition, since time.Duration) time.Duration {
	last := since
	for i := len(h.Calls) - 1; i >= 0 && h.Calls[i].End >= last-engine.MaxWait; i-- {
		c := &h.Calls[i]
		if c.Handle != "" && c.Outcome == history.OK && c.Start > last {
			index, _, _ := strings.Cut(c.Handle, ":")
			if slices.ContainsFunc(partitions, func(p history.Partition) bool {
				return p.Topic == c.Topic && strconv.Itoa(p.Index) == index
			}) {
				last = c.Start
			}
		}
	}
	return last
}

// flakySince returns when n's links began to delay packets or break sessions, if they have done so
// within electionLag. Otherwise it returns the current time. Such links can pass an occasional
// heartbeat but no log entry, so a leader steps down only as late as with a stalled disk.
func (n *node) flakySince() time.Duration {
	h := n.history
	if n.flakyUntil == 0 || n.flakyUntil < h.now()-electionLag {
		return h.now()
	}
	return max(n.flakyFrom, h.now()-stalledLeaderTime)
}

// electionLag is how long after the end of a fault a leader may still lose its group because of it.
const electionLag = cutOffLeaderTime + time.Second

// blockedSince returns when n's latest run of stalls and pauses began, if it has lasted until
// electionLag ago or later. Otherwise it returns the current time.
func (h *recorder) blockedSince(n *node) time.Duration {
	since, reach := h.now(), electionLag
	for _, f := range slices.Backward(h.Faults) {
		blocks := f.Kind == history.Stall || f.Kind == history.Pause
		if f.Node == n.name && blocks && f.End-f.Start >= deposingDelay && f.End >= since-reach {
			since, reach = min(since, f.Start), retryWithin
		}
	}
	return since
}

// unreachableSince is like blockedSince, and also counts cuts and outages.
func (h *recorder) unreachableSince(n *node) time.Duration {
	since, lately := h.blockedSince(n), h.now()-electionLag
	for _, f := range h.Faults {
		cuts := f.Kind == history.Cut || f.Kind == history.Stop
		if f.Node == n.name && cuts && f.End >= lately {
			since = min(since, f.Start)
		}
	}
	for _, o := range n.outages {
		if o.until >= lately {
			since = min(since, o.from)
		}
	}
	return since
}

// replicasOf returns the leader of a group and the nodes that the metadata lists as its members.
func (h *recorder) replicasOf(group int, leader *node) []*node {
	var names []string
	for _, seat := range h.metadata().Group(group + 1).Holders() {
		names = append(names, seat.Member)
	}
	return slices.DeleteFunc(slices.Clone(h.nodes), func(n *node) bool {
		return n != leader && !slices.Contains(names, n.name)
	})
}

// deposingDelay is the shortest stall or delay of packets that can cost a leader its group.
const deposingDelay = 200 * time.Millisecond

// wasTroubled reports whether a recent fault may have kept the leader of a group from committing: a
// fault of the leader, of the network, or of another replica.
func (h *recorder) wasTroubled(group int, leader *node) bool {
	replicas := h.replicasOf(group, leader)
	for _, n := range replicas {
		if n != leader && (!n.inService() || n.wasDown(h.now()-cutOffLeaderTime, h.now())) {
			return true
		}
	}
	since := h.now() - stalledLeaderTime - time.Second
	return slices.ContainsFunc(h.Faults, func(f history.Fault) bool {
		isStruck := func(n *node) bool { return f.Node == n.name || f.Node == "" }
		if f.End < since || !slices.ContainsFunc(replicas, isStruck) {
			return false
		}
		switch f.Kind {
		case history.Stall:
			return f.End-f.Start >= deposingDelay
		case history.Pause:
			return f.End-f.Start >= deposingDelay && f.End >= h.now()-electionLag
		case history.Cut, history.Corrupt, history.Disaster:
			return true
		}
		return false
	})
}
