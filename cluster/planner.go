package cluster

import (
	"slices"

	"narad/env"
	"narad/internal/metastore"
)

// This file decides which partitions move, and where. It runs on the leader, and covers topics with
// one copy; seats.go does the same for the groups. A move begins when the planner records a target
// for a partition in the metastore. progress.go tells the planner which moves are failing.

// MaxMoves limits concurrent moves in a cluster. Moves that are stuck because their source is down
// do not count.
const MaxMoves = 8

// planRound plans moves and removes drained members. It has its own task because it waits for
// status reports, which must not delay failure detection.
func (c *controller) planRound() env.Instant {
	term, leads := c.leading()
	// The tracker's history lasts only while this node leads in one term and has moves to plan.
	if term != c.trackedTerm || !leads || !needsPlanning(c.node.State()) {
		c.tracker = moveTracker{}
		c.trackedTerm = term
		c.stuck.Store(nil)
	}
	if leads {
		c.plan(term)
		c.planSeats(term)
		c.removeDrained(term)
		c.stepDownIfFaulty()
	}
	return c.node.env.Now().Add(controllerTick)
}

// stepDownIfFaulty transfers the leadership if Options.Check fails here and some peer has no fault.
// For example, a leader that is out of file descriptors keeps its Raft connections, so no election
// would replace it. But it cannot accept the connections on which followers forward their changes.
func (c *controller) stepDownIfFaulty() {
	n := c.node
	if n.opts.Check() != nil && n.anyPeer(func(s Status) bool { return !s.Faulty }) {
		_ = n.store.TransferLeadership()
	}
}

// needsPlanning reports whether any partition is moving or may have to.
func needsPlanning(s *metastore.State) bool {
	changing := func(m metastore.Member) bool { return m.Alive() && (m.Draining || m.Filling) }
	return slices.ContainsFunc(s.Members(), changing) || len(s.Moves()) > 0
}

// plan proposes the planner's steps. It makes no proposal if there is nothing to do.
func (c *controller) plan(term uint64) {
	n, t := c.node, &c.tracker
	s := n.State()
	if !needsPlanning(s) {
		return
	}
	reports := n.liveReports()
	for _, m := range t.update(s, reports, n.env.Now()) {
		n.Emit(m)
	}
	c.stuck.Store(new(t.stuckMoves(s)))
	step := func(s *metastore.State) (metastore.Change, error) { return nextStep(s, t), nil }
	// Short moves may finish as fast as they are planned, so this loop might never end. It stops
	// after one tick, so that the next round plans with fresh reports.
	for until := t.now.Add(controllerTick); c.leadsIn(term) && n.env.Now() < until; {
		if nextStep(n.State(), t).IsNone() || n.store.Propose(step) != nil {
			return
		}
	}
}

// liveReports returns the status of each member, or nil if it is dead or does not respond.
func (n *Node) liveReports() map[string]*Status {
	views := n.Members()
	asking := n.env.NewGroup()
	for i := range views {
		if v := &views[i]; !v.Dead {
			asking.Go("status of "+v.ID, func() { n.ask(v) })
		}
	}
	asking.Wait()
	reports := map[string]*Status{}
	for _, v := range views {
		reports[v.ID] = v.Status
	}
	return reports
}

// planner chooses moves. It moves partitions off members that are being decommissioned, and onto
// members that are new or have returned. It moves nothing else, because every move drops leases.
// Package move executes the moves.
type planner struct {
	*moveTracker
	state     *metastore.State
	receivers []metastore.Member // lightest first
	weight    map[string]int     // partitions per member once current moves finish
	moves     []Move
	// These count the routes (see route) that are in backoff after a failure: by topic, and by the
	// target if that may be at fault.
	topicFailures, targetFailures map[string]int
}

// nextStep returns the planner's next change, if any. All remaining work is derived from the state,
// so a new leader continues where the old one stopped. The tracker only guides the choices.
func nextStep(s *metastore.State, t *moveTracker) metastore.Change {
	p := newPlanner(s, t)

	// Count the free slots out of MaxMoves. A move that is stuck because its source is down takes
	// no slot. Any other stuck move takes one, but may be cancelled to make room for a better move.
	slots := MaxMoves
	var evict metastore.Change
	for _, m := range p.moves {
		switch {
		case p.shouldCancel(m):
			return metastore.CancelMove(m.PartitionEpoch)
		case p.stuckReason(m) == "":
			slots--
		case m.From.Alive() && !p.down(m.From.ID):
			slots--
			evict = metastore.CancelMove(m.PartitionEpoch)
		}
	}
	if len(p.receivers) == 0 {
		return metastore.Change{}
	}

	// Draining comes first, unless its best move is expected to fail.
	change, doomed := p.drain()
	if change.IsNone() || doomed {
		if fill := p.fill(); !fill.IsNone() {
			change, doomed = fill, false
		}
	}

	needsSlot := change.Move != nil
	switch {
	case !needsSlot || slots > 0:
		return change
	case doomed:
		return metastore.Change{}
	}
	return evict // a stuck move keeps its slot only until a better move needs it
}

func newPlanner(s *metastore.State, t *moveTracker) *planner {
	p := &planner{
		moveTracker: t, state: s, moves: movesOf(s), weight: map[string]int{},
		topicFailures: map[string]int{}, targetFailures: map[string]int{},
	}
	for _, a := range s.Partitions() {
		p.weight[a.FinalOwner()]++
	}
	for _, h := range t.routes { // order-free: it only counts
		if t.now < h.retryAt {
			p.topicFailures[h.Topic]++
			if h.Code != SourceFailing && h.Code != CopyUnverifiable {
				p.targetFailures[h.To]++
			}
		}
	}
	for _, m := range s.Members() {
		if m.Receives() {
			p.receivers = append(p.receivers, m)
		}
	}
	slices.SortStableFunc(p.receivers, func(a, b metastore.Member) int {
		return p.weight[a.ID] - p.weight[b.ID]
	})
	return p
}

func (p *planner) member(id string) metastore.Member {
	m, _ := p.state.Member(id)
	return m
}

// shouldCancel reports whether a move's target is gone, or is failing and can be replaced. A move
// whose source is down is kept, because the target may have the only copy.
func (p *planner) shouldCancel(m Move) bool {
	if !m.From.Alive() {
		return false
	}
	if !m.To.Receives() {
		return true
	}
	reason := p.stuckReason(m)
	if p.down(m.From.ID) || reason == SourceFailing {
		return false // another target would fare no better
	}

	at := m.PartitionEpoch
	stuck := reason != ""
	colocates := p.hasTwin(m.To.ID, at) // the link may be newer than the move
	if !m.From.Draining {
		// The partition does not have to move at all.
		return stuck || (colocates && m.To.Filling)
	}

	// The partition has to move, so cancel only in favour of a better target.
	best := p.bestTarget(at)
	if p.avoids(best, at) {
		return false
	}
	return stuck || (colocates && !p.hasTwin(best, at))
}

// avoids reports whether a move to a member is expected to fail.
func (p *planner) avoids(to string, at metastore.PartitionEpoch) bool {
	return p.full(to) || p.now < p.history(at, to).retryAt
}

// unhealthy reports whether a member is down or reports a fault.
func (p *planner) unhealthy(id string) bool { return p.down(id) || p.report(id).Faulty }

// rank sorts false before true. The planner compares costs as lists, most important criterion
// first.
func rank(b bool) int {
	if b {
		return 1
	}
	return 0
}

// bestTarget ranks the receivers for a partition that must move. It excludes none: if all are bad,
// the move shows why, and continues once the cause is fixed.
func (p *planner) bestTarget(at metastore.PartitionEpoch) string {
	cost := func(id string) []int {
		return []int{
			rank(p.avoids(id, at)),
			rank(p.hasTwin(id, at)),
			rank(p.unhealthy(id)),
			p.history(at, id).failures,
			rank(!p.hasPartialCopy(id, at)),
			rank(p.targetFailures[id] > 0),
			p.weight[id],
		}
	}
	return slices.MinFunc(p.receivers, func(a, b metastore.Member) int {
		return slices.Compare(cost(a.ID), cost(b.ID))
	}).ID
}

// drain returns the move off a draining member that is most likely to succeed. doomed reports that
// even this move is expected to fail.
func (p *planner) drain() (change metastore.Change, doomed bool) {
	var least []int
	for at, a := range p.state.Partitions() {
		owner := p.member(a.Owner)
		canLeave := owner.Draining && owner.Alive() && !p.down(a.Owner)
		if a.Moving() || !canLeave {
			continue
		}

		to := p.bestTarget(at)
		avoided := p.avoids(to, at)
		failures := 0 // of this partition, with any target
		for _, m := range p.receivers {
			h := p.history(at, m.ID)
			failures += h.failures
			if h.Code == SourceFailing && p.now < h.retryAt { // it would fail with any target
				avoided = true
			}
		}
		cost := []int{
			rank(avoided), failures, rank(!p.hasPartialCopy(to, at)), p.topicFailures[at.Topic],
		}
		if least == nil || slices.Compare(cost, least) < 0 {
			least = cost
			change = metastore.SetTarget(at, to)
			doomed = avoided
		}
	}
	return change, doomed
}

// fill moves a partition from the most loaded member to a filling one, if that narrows the gap.
// Once no such move is left, it clears the member's Filling flag.
func (p *planner) fill() metastore.Change {
	for _, m := range p.receivers {
		if !m.Filling {
			continue
		}
		postponed := false // a useful move exists, but cannot start now
		for _, from := range slices.Backward(p.receivers) {
			if p.weight[from.ID]-p.weight[m.ID] < 2 { // a move would only reverse the imbalance
				break
			}
			at, found := p.choose(from.ID, m.ID)
			if found && !p.avoids(m.ID, at) && !p.unhealthy(m.ID) && !p.down(from.ID) {
				return metastore.SetTarget(at, m.ID)
			}
			postponed = postponed || found
		}
		if !postponed && p.state.Load(m.ID).Inbound == 0 { // an inbound move may still be cancelled
			m.Filling = false
			return metastore.PutMember(m)
		}
	}
	return metastore.Change{}
}

// choose picks a partition to move between two members. It prefers, in this order: one whose move
// is not expected to fail, one whose earlier copy can resume, one of a topic with few failed moves,
// and one of the topic that the two members share most unevenly.
func (p *planner) choose(from, to string) (best metastore.PartitionEpoch, found bool) {
	excess := map[string]int{}
	for at, a := range p.state.Partitions() {
		switch a.FinalOwner() {
		case from:
			excess[at.Topic]++
		case to:
			excess[at.Topic]--
		}
	}
	cost := func(at metastore.PartitionEpoch) []int {
		return []int{
			rank(p.avoids(to, at)), rank(!p.hasPartialCopy(to, at)),
			p.topicFailures[at.Topic], -excess[at.Topic],
		}
	}
	for at, a := range p.state.Partitions() {
		if a.Owner != from || a.Moving() || p.hasTwin(to, at) {
			continue
		}
		if !found || slices.Compare(cost(at), cost(best)) < 0 {
			best, found = at, true
		}
	}
	return best, found
}

// hasTwin reports whether a member has the partition with the same number in the topic's parent, or
// in one of its children. A replica child on the same node as its parent adds no redundancy
// (FAN-02). Both the source and the target of a move count, because the move may be cancelled.
func (p *planner) hasTwin(member string, at metastore.PartitionEpoch) bool {
	has := func(topic string) bool {
		a := p.state.Placement(topic).Of(at.Partition)
		return a.Involves(member)
	}
	return has(p.state.Parent(at.Topic)) ||
		slices.ContainsFunc(p.state.Children(at.Topic), func(l metastore.Link) bool { return has(l.Child) })
}
