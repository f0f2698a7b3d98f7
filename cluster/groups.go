package cluster

import (
	"slices"
	"sync/atomic"
	"time"

	"narad/cluster/group"
	"narad/env"
	"narad/internal/metastore"
	"narad/wal"
)

const (
	// groupsRetry is the delay after a failure to start the groups or to report on them.
	groupsRetry = time.Second
	// convergedPoll is how often a leader checks a group that is changing its replicas.
	convergedPoll = 200 * time.Millisecond
	// resignBudget is how long Close may spend handing over the groups that this node leads.
	resignBudget = 3 * time.Second
	// flushBudget is how long Close may then spend bringing the replicas' files up to date.
	flushBudget = 2 * time.Second
)

// ReplicaSettings configure replicated topics.
type ReplicaSettings struct {
	// TailBytes is [group.Options.TailBytes].
	TailBytes int
	// MaxProbation is [group.Options.MaxProbation].
	MaxProbation time.Duration
}

// GroupsFailed reports that the node could not open its replicas. It keeps trying.
type GroupsFailed struct{ Err error }

// groups connects package group to the rest of the node. It has three jobs:
//
//   - The placer passes the seats from the metastore to package group.
//   - The reporter writes this node's Raft IDs to the metastore, and that a group has converged.
//   - changed publishes the groups' leaders in the overlay, by which requests are routed.
//
// It starts no task and creates no file until the first replicated topic has created the groups.
// The metastore numbers the groups from 1, and package group from 0.
type groups struct {
	node    *Node
	overlay *overlay
	raft    *group.Node
	unwatch func()

	placer   *env.Loop // never waits for the metastore, so that groups work without its quorum
	reporter *env.Loop
	begun    atomic.Bool           // the loops have been started
	running  atomic.Bool           // raft has been started
	failure  atomic.Pointer[error] // why it has not

}

func newGroups(n *Node, o *overlay) *groups {
	g := &groups{
		node: n, overlay: o, unwatch: func() {},
		placer: n.env.NewLoop(), reporter: n.env.NewLoop(),
	}
	e := n.opts.Engine
	g.raft = group.New(group.Options{
		Env: n.env, Dir: n.Engine.Root(), Self: n.ID(), Calls: n.calls, Restored: n.self.Restored,
		Machine: g.machine,
		Changed: g.changed,
		Full:    n.diskFull,
		Space:   n.Engine.ReplicaSpace(),
		Latched: n.latched,
		Event:   func(v group.Event) { n.Emit(v) },
		WAL: wal.Options{
			SegmentBytes: e.WALSegmentBytes, Preallocate: e.WALPreallocate, KeepFree: max(e.MinFreeBytes, 0),
		},
		TailBytes: n.opts.Replicas.TailBytes, MaxProbation: n.opts.Replicas.MaxProbation,
	})
	return g
}

func (g *groups) start() {
	g.unwatch = g.node.store.Watch(g.wake)
	g.wake()
}

// wake makes both loops look at the latest state.
func (g *groups) wake() {
	if len(g.node.store.State().Groups()) == 0 {
		return
	}
	if !g.begun.Swap(true) {
		g.placer.Start("group placer", g.place)
		g.reporter.Start("group reporter", g.report)
	}
	g.placer.Wake()
	g.reporter.Wake()
}

// resign hands over the groups that this node leads, so that a restart undoes no acks.
func (g *groups) resign() {
	if g.running.Load() {
		g.raft.Resign(g.node.env.Now().Add(resignBudget)) // failing that, the others hold elections
	}
}

func (g *groups) close() error {
	g.unwatch()
	g.placer.Stop()
	g.reporter.Stop()
	g.raft.Flush(g.node.env.Now().Add(flushBudget)) // the next start replays the rest
	return g.raft.Close()
}

// place passes the metastore's groups to package group, which it starts first.
func (g *groups) place() env.Instant {
	n := g.node
	s := n.State()
	// If this node has returned with a new volume, the member's seats still describe the lost one.
	// Wait until the member record names the new volume.
	if me, _ := s.Member(n.ID()); me.Volume != n.Volume() {
		return env.Forever
	}
	if !g.running.Load() {
		if err := g.raft.Start(); err != nil {
			g.failure.Store(&err)
			n.Emit(GroupsFailed{err})
			return n.env.Now().Add(groupsRetry)
		}
		g.running.Store(true)
	}

	var members []string
	for _, m := range s.Members() {
		if !m.Removed {
			members = append(members, m.ID)
		}
	}
	var placements []group.Placement
	for _, wanted := range s.Groups() {
		placements = append(placements, placementOf(wanted))
	}
	g.raft.Place(members, placements)
	g.reporter.Wake()
	return env.Forever
}

func placementOf(g *metastore.Group) group.Placement {
	replicas := func(seats []metastore.Seat) (all []group.Replica) {
		for _, s := range seats {
			all = append(all, group.Replica{Member: s.Member, ID: s.ID, Since: s.Since})
		}
		return all
	}
	p := group.Placement{
		Version: g.Revision, Preferred: g.Preferred, Stranded: g.Stranded,
		Founders: replicas(g.Founders), Wanted: replicas(g.Seats), Leaving: replicas(g.Leaving),
	}
	if len(g.Founders) > 0 {
		p.Lineage = g.Lineage
	}
	return p
}

// changed is called when a leader or one of this node's Raft IDs has changed.
func (g *groups) changed() {
	var leaders metastore.Leaders
	for i := range group.Count {
		l := g.raft.Leader(i)
		leaders[i+1] = metastore.Leader{Member: l.Member, Term: l.Term}
	}
	g.overlay.setLeaders(leaders)
	g.reporter.Wake()
}

// report records in the metastore this node's Raft IDs, and which of the groups that it leads have
// converged. It proposes nothing if the metastore is up to date.
func (g *groups) report() env.Instant {
	n := g.node
	if !g.running.Load() {
		return env.Forever
	}
	for _, plan := range []metastore.Plan{g.planIDs, g.planConverged} {
		if change, _ := plan(n.State()); change.IsNone() {
			continue
		}
		if leader, _ := n.store.Leader(); leader == "" || n.store.Propose(plan) != nil {
			return n.env.Now().Add(groupsRetry)
		}
		return env.Again
	}
	if slices.ContainsFunc(n.State().Groups(), func(g *metastore.Group) bool { return g.Converging }) {
		return n.env.Now().Add(convergedPoll)
	}
	return env.Forever
}

func (g *groups) planIDs(s *metastore.State) (metastore.Change, error) {
	ids := make([]uint64, group.Count)
	for i := range ids {
		ids[i] = g.raft.ID(i)
	}
	return metastore.ReportSeats(g.node.Volume(), ids)(s)
}

func (g *groups) planConverged(s *metastore.State) (metastore.Change, error) {
	for i, wanted := range s.Groups() {
		if wanted.Converging && hasConverged(g.raft.Status(i), wanted) {
			return wanted.Converged(), nil
		}
	}
	return metastore.Change{}, nil
}

// hasConverged reports whether this node leads a group whose voters are the wanted ones, all
// current.
func hasConverged(s group.Status, wanted *metastore.Group) bool {
	return s.Converged && s.Version == wanted.Revision
}

// GroupStatus is what one node knows about a replication group.
type GroupStatus struct {
	Group  int    `json:"group"`
	Leader string `json:"leader,omitempty"` // empty unless it has been heard from within a second
	Term   uint64 `json:"term,omitempty"`

	// These are set only while the group has no leader.

	Members    []string `json:"members,omitempty"`    // those that hold it
	Stranded   bool     `json:"stranded,omitempty"`   // a recovery has yet to choose its survivor
	Stuck      bool     `json:"stuck,omitempty"`      // see [group.Status.Stuck]
	Electorate []uint64 `json:"electorate,omitempty"` // see [group.Status.Electorate]

	// These describe this node's replica, if it has one.

	ID      uint64 `json:"id,omitempty"`
	Applied uint64 `json:"applied,omitempty"` // 0 until it has been filled
	Error   string `json:"error,omitempty"`   // why it is unfit
	// Behind means that the group relies on this replica, but the replica is not current.
	Behind bool `json:"behind,omitempty"`
	// SlowDisk is [group.Status.SlowDisk].
	SlowDisk bool `json:"slow_disk,omitempty"`
	// End is set while the group is stranded, once the replica has been verified.
	End *group.LogEnd `json:"log_end,omitempty"`
	// Skipped describes the data that the replica has given up as the survivor of the last
	// recovery. It is kept only in memory, until the node restarts.
	Skipped []string `json:"skipped,omitempty"`

	// The rest is filled in only by the group's leader, or by a survivor that has no peer yet.

	// Complete means that the wanted replicas are current, and are the only voters. The group then
	// survives the loss of any of them.
	Complete bool     `json:"complete,omitempty"`
	Missing  []string `json:"missing,omitempty"` // wanted members that are not current voters
	Needed   []string `json:"needed,omitempty"`  // see [group.Status.Needed]
	Removed  []string `json:"removed,omitempty"` // leaving members no longer in the Raft config
	Lag      uint64   `json:"lag,omitempty"`     // entries that the slowest replica lacks
}

// Groups describes the replication groups. There are none until a replicated topic is created. It
// does no I/O.
func (n *Node) Groups() (all []GroupStatus) {
	if n.SingleNode() {
		return nil
	}
	for _, wanted := range n.State().Groups() {
		all = append(all, n.groups.status(wanted))
	}
	return all
}

// ReplicaStatus describes this node's replica of a group, whose number counts from 1. The result is
// zero while the node runs no groups.
func (n *Node) ReplicaStatus(number int) group.Status {
	if n.SingleNode() || !n.groups.running.Load() {
		return group.Status{}
	}
	return n.groups.raft.Status(number - 1)
}

func (g *groups) status(wanted *metastore.Group) GroupStatus {
	if !g.running.Load() {
		_, seated := wanted.SeatOf(g.node.ID())
		status := GroupStatus{Group: wanted.Number, Behind: seated && len(wanted.Founders) > 0}
		if err := g.failure.Load(); err != nil {
			status.Error = (*err).Error()
		}
		return status
	}
	s := g.raft.Status(wanted.Number - 1)
	status := describeGroup(g.node.ID(), wanted, s)
	status.Skipped = g.node.Engine.Replica(wanted.Number).Skipped()
	return status
}

// isLastCopy reports whether a replica is the survivor of a recovery, and has filled no peer yet.
func isLastCopy(wanted *metastore.Group, s group.Status) bool {
	isSurvivor := len(wanted.Founders) == 1 && wanted.Founders[0].ID == s.ID
	return isSurvivor && (s.Lineage < wanted.Lineage || s.Voters <= 1)
}

// describeGroup compares what the member self knows about a group with what the metastore wants.
func describeGroup(self string, wanted *metastore.Group, s group.Status) GroupStatus {
	status := GroupStatus{Group: wanted.Number, ID: s.ID, Applied: s.Applied, SlowDisk: s.SlowDisk}
	status.Behind = s.Behind && len(wanted.Founders) > 0
	if wanted.Stranded {
		status.End = s.End
	}
	if s.Err != nil {
		status.Error = s.Err.Error()
	}
	if s.Leader.Live {
		status.Leader, status.Term = s.Leader.Member, s.Leader.Term
	} else {
		status.Stranded, status.Stuck, status.Electorate = wanted.Stranded, s.Stuck, s.Electorate
		for _, seat := range wanted.Holders() {
			status.Members = append(status.Members, seat.Member)
		}
	}
	serving := status.Leader == self
	if !serving && !isLastCopy(wanted, s) { // a survivor serves only once it has a peer
		return status
	}

	status.Complete = serving && hasConverged(s, wanted) && !wanted.Converging
	status.Needed = s.Needed
	for _, seat := range wanted.Seats {
		isCurrent := func(r group.ReplicaStatus) bool { return r.ID == seat.ID && r.Voter && r.Current }
		if !slices.ContainsFunc(s.Replicas, isCurrent) {
			status.Missing = append(status.Missing, seat.Member)
		}
	}
	for _, seat := range wanted.Leaving {
		if !slices.ContainsFunc(s.Replicas, func(r group.ReplicaStatus) bool { return r.ID == seat.ID }) {
			status.Removed = append(status.Removed, seat.Member)
		}
	}
	for _, r := range s.Replicas {
		status.Lag = max(status.Lag, r.Lag)
	}
	return status
}
