package group

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/env"
	"narad/internal/invariant"
)

const defaultTailBytes = 8 << 20

// Node runs one member's replicas, and knows the leaders of all groups. It is safe for concurrent
// use, except that Start and Close must not overlap.
type Node struct {
	o       Options
	env     *env.Env
	leaders [Count]atomic.Pointer[Leader] // written under mu
	store   store

	// refusing is set for a group that has refused this node's last proposal; see Propose.
	refusing [Count]atomic.Bool

	timer, writer, notifier *env.Loop

	mu      sync.Mutex // guards the fields below, and the groups; usually released with unlock
	groups  []*group   // nil before Start
	closed  bool
	resigns bool
	full    bool // Options.Full, as of the last tick
	latched bool // Options.Latched, likewise
	random  *env.Stream
	members []string
	peers   []*peer
	tickAt  env.Instant
	ticks   int
	changed bool // a call of Options.Changed is due
	audit   invariant.Audit

	writes    []write     // for the write task
	slowUntil env.Instant // see slowDisk
	writing   env.Instant // when its current append began, or env.Forever
	writeErr  error       // of its last attempt
	fastDisk  bool        // that attempt succeeded within fastWrite
	// commitsUnsaved is set if a group's commit has changed since the last saveProgress.
	commitsUnsaved bool

	parked    []*proposal // in no log, waiting for a leader
	throttled bool        // some of those wait only for the space budget (G14)
	forwarded []*proposal // waiting for a leader's answer
	number    uint64      // of the last forwarded proposal

	serving int        // calls of StateMachine.Serve in progress
	served  *env.Event // set once the node is closed and there are none
}

// group is a node's state for one group. It exists whether or not the node holds a replica.
type group struct {
	n       *Node
	number  int
	machine StateMachine
	task    *env.Loop // the apply task

	placement *Placement  // nil before Place
	announced env.Instant // when the leader last announced itself
	currentAt env.Instant // when its replica last was current, or 0
	log       *raftLog    // only the write task replaces it
	replica   *replica    // nil unless one is running
	lost      error       // why the log's ID must not be used again
	commit    commitPoint // the latest known commit, perhaps from before a restart
	diverged  error       // a divergence that reportDivergence has yet to report

	progressAt env.Instant // when mayResume last returned true
	stuck      bool        // that was at least stuckAfter ago

	standings map[string]*standing // by member

	// Only the apply task changes these, apart from tickDue, overdue and steps.
	leadership *Leadership // the state machine has had Lead but not StepDown
	tickDue    bool
	clean      bool        // the state machine is known to be empty
	end        *LogEnd     // of a stranded replica, once it has been verified
	err        error       // why the last round failed
	reported   bool        // the Failing event for it has been emitted
	failing    env.Instant // since when rounds have been failing, or env.Forever
	hasFailed  atomic.Bool // err is set; for Hurry, which takes no lock
	overdue    env.Instant // when the running call counts as stalled, or env.Forever
	steps      uint64      // StateMachine.Steps at the last tick
	syncAt     env.Instant // when the next Sync is due

	unsyncedBytes int // of the entries applied since the last Sync
}

// New returns a node that does nothing before [Node.Start]. It registers handlers with o.Calls,
// which must not be serving yet.
func New(o Options) *Node {
	if o.Space == nil {
		o.Space = noReserve{}
	}
	o.TailBytes = cmp.Or(o.TailBytes, defaultTailBytes)
	o.MaxProbation = cmp.Or(o.MaxProbation, defaultMaxProbation)
	n := &Node{
		o: o, env: o.Env, writing: env.Forever, served: o.Env.NewEvent(),
		timer: o.Env.NewLoop(), writer: o.Env.NewLoop(), notifier: o.Env.NewLoop(),
	}
	o.Calls.Handle(wire.OpGroupFrame, rpc.Inline, n.receive)
	o.Calls.Handle(wire.OpGroupFetch, rpc.Transfers, n.serveFetch)
	return n
}

// Start opens or creates the WAL and starts the node's tasks. Replicas run from the first
// [Node.Place]. Start may be called again only after it has failed.
func (n *Node) Start() error {
	logs, err := n.load()
	if err != nil {
		return fmt.Errorf("opening the Raft log in %s: %w", DirName, err)
	}
	groups := make([]*group, Count)
	for i := range groups {
		groups[i] = &group{
			n: n, number: i, machine: n.o.Machine(i), task: n.env.NewLoop(), log: logs[i],
			standings: map[string]*standing{}, failing: env.Forever, overdue: env.Forever,
			progressAt: n.env.Now(), commit: n.store.progress.saved.Commits[i],
		}
		groups[i].machine.Expect(logs[i].witness)
	}
	random := n.env.Stream("groups")
	n.mu.Lock()
	n.groups, n.random = groups, random
	// Start at a random number, so that a late answer to a proposal from before a restart matches
	// no new proposal.
	n.number = random.Uint64() >> 1
	n.mu.Unlock()

	n.writer.Start("group write", n.writeRound)
	n.notifier.Start("group notify", n.notifyRound)
	n.timer.Start("group timer", n.timerRound)
	for _, g := range groups {
		g.task.Start("group apply", g.round)
	}
	return nil
}

// Place tells the node the cluster's members, and each group's placement by number. It retains its
// arguments, which must not be modified. A placement older than the group's last is ignored.
func (n *Node) Place(members []string, groups []Placement) {
	n.mu.Lock()
	defer n.unlock()
	n.members = members
	for i, g := range n.groups[:min(len(n.groups), len(groups))] {
		if g.placement == nil || groups[i].Version > g.placement.Version {
			g.placement = &groups[i]
			g.task.Wake()
		}
	}
}

// ID returns the Raft ID of the node's replica of a group, or 0 if it has none. The ID is durable.
// It has no effect until it appears in the group's placement.
func (n *Node) ID(group int) uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.groups == nil {
		return 0
	}
	g := n.groups[group]
	if g.placement == nil || g.obsolete() != nil {
		return 0
	}
	return g.log.state.ID
}

// Leader returns a group's last known leader, even if this node has no replica. It takes no lock.
func (n *Node) Leader(group int) Leader {
	if l := n.leaders[group].Load(); l != nil {
		return *l
	}
	return Leader{}
}

// MayBeDeposed reports whether a group may have a leader other than this node. It is false only if
// this node leads, and a majority has responded to it within half an election timeout. Those voters
// will not elect a successor yet. It goes by when the responses arrived, so responses that the
// network has delayed can make it wrongly false for a moment.
func (n *Node) MayBeDeposed(group int) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.groups == nil {
		return true
	}
	l := n.groups[group].leadership
	if l == nil || l.ended { // the state machine may not have been told yet
		return true
	}
	r, inTouch := l.r, 0
	for _, voter := range r.config.Voters {
		if voter.ID == r.id || n.env.Now() < r.contact(voter.ID).followed.Add(electionTimeout/2) {
			inTouch++
		}
	}
	return inTouch <= len(r.config.Voters)/2
}

// Status describes a group.
func (n *Node) Status(group int) Status {
	n.mu.Lock()
	defer n.mu.Unlock()
	s := Status{Leader: n.Leader(group)}
	if n.groups == nil {
		return s
	}
	g := n.groups[group]
	s.ID, s.Applied, s.Err = g.log.state.ID, g.log.applied.Index, g.unfit()
	s.End, s.Behind, s.Stuck = g.end, g.behind(), g.stuck
	s.Lineage = g.log.state.Lineage
	s.Electorate, s.SlowDisk = g.electorate(), n.slowDisk()
	if r := g.replica; r != nil {
		s.Term, s.Commit, s.Voters = r.term, r.committed, len(r.config.Voters)
		if r.lead != nil {
			s.Replicas, s.Version = r.replicas(), g.placement.Version
			s.Converged, s.Needed = r.converged(s.Replicas), needed(s.Replicas)
		}
	}
	return s
}

// Resign hands over the groups that the node leads, and keeps the node from leading again. It
// reports whether all of them had another leader by the time until. It does not wait for a group in
// which no other voter is current.
func (n *Node) Resign(until env.Instant) bool {
	for first := true; ; first = false {
		waiting, stuck := false, false
		n.mu.Lock()
		n.resigns = true
		for _, g := range n.groups {
			r := g.replica
			if r == nil {
				continue
			}
			if first {
				r.beginResigning()
			}
			if r.lead != nil {
				r.manageHandover()
			}
			switch {
			case r.isTakingOver():
				waiting = true
			case r.lead == nil:
				waiting = waiting || r.stillNeeded()
			case r.lead.handover == nil:
				stuck = true
			default:
				waiting = true
			}
		}
		n.unlock()
		if !waiting || n.env.Now() >= until {
			return !waiting && !stuck
		}
		n.env.Sleep(tick / 10)
	}
}

// Flush has the state machines apply and sync all committed entries, and waits for that, but not
// beyond until. It is called before a graceful stop. The stopped node's files are then complete,
// and the state machines have stored what they know about their leaders' clocks.
func (n *Node) Flush(until env.Instant) {
	var goals [Count]uint64
	for waiting := true; waiting && n.env.Now() < until; {
		waiting = false
		n.mu.Lock()
		for i, g := range n.groups {
			r := g.replica
			if r == nil || r.needsFill() || g.err != nil {
				continue
			}
			if goals[i] = cmp.Or(goals[i], r.committed); g.log.synced.Index < goals[i] {
				waiting, g.syncAt = true, n.env.Now()
				g.task.Wake()
			}
		}
		n.mu.Unlock()
		if waiting {
			n.env.Sleep(tick / 10)
		}
	}
}

// stillNeeded reports whether a replica that has just handed over should keep running. Its
// successor may need its vote. Also, proposals may still be on their way to it, and their senders
// must be told to retry elsewhere.
func (r *replica) stillNeeded() bool {
	since := r.g.n.env.Now().Sub(r.handedOver)
	return since < answerGrace || since < electionTimeout && !r.g.n.Leader(r.g.number).Live
}

// Close fails the proposals in progress, stops the node and closes the WAL. State machines that
// lead are stepped down, and none is called afterwards. Close is idempotent.
func (n *Node) Close() error {
	n.mu.Lock()
	if n.closed {
		n.mu.Unlock()
		return nil
	}
	n.closed = true
	groups := n.groups
	for _, g := range groups {
		g.stopReplica()
	}
	for _, p := range n.parked {
		p.finish(ErrClosed)
	}
	for _, p := range n.forwarded {
		p.finish(ErrUnknown)
	}
	n.parked, n.forwarded = nil, nil
	if n.serving == 0 {
		n.served.Set()
	}
	n.unlock()

	n.timer.Stop()
	n.served.Wait()
	for _, g := range groups {
		g.task.Stop() // before the write task, for which it may be waiting
		n.mu.Lock()
		g.stepDown()
		n.mu.Unlock()
	}
	n.writer.Stop()
	n.notifier.Stop()
	if file := n.store.progress.file; file != nil {
		n.saveProgress()
		file.Close()
	}
	if n.store.wal == nil {
		return nil
	}
	return n.store.wal.Close()
}

// stepProposals passes to Raft the proposals that have been sequenced, but that it has not seen
// yet.
func (n *Node) stepProposals() {
	for _, g := range n.groups {
		if r := g.replica; r != nil && r.lead != nil && len(r.lead.unstepped) > 0 {
			r.advance(false)
		}
	}
}

// unlock releases the mutex, and sends the frames that were built while it was held.
//
// It normally passes new proposals to Raft first. But if the write task is busy and the disk is
// fast, they wait for that task, or for the next tick. Several proposals then share one frame, and
// one sync on each follower. On a slow disk the wait would be long, so the followers get them at
// once.
func (n *Node) unlock() {
	busy := n.writing != env.Forever || len(n.writes) > 0
	if !busy || !n.fastDisk {
		n.stepProposals()
	}
	posted := make([]string, 0, 8)
	for _, p := range n.peers {
		n.post(p)
		if p.posted {
			p.posted = false
			posted = append(posted, p.name)
		}
	}
	n.mu.Unlock()
	for _, name := range posted {
		n.o.Calls.Flush(name)
	}
}

func (n *Node) emit(e Event) {
	if n.o.Event != nil {
		n.o.Event(e)
	}
}

func (g *group) emit(kind EventKind, err error) {
	g.n.emit(Event{Kind: kind, Group: g.number, Term: g.log.state.Term, Err: err})
}

func (n *Node) noteChange() {
	n.changed = true
	n.notifier.Wake()
}

func (n *Node) notifyRound() env.Instant {
	n.mu.Lock()
	changed := n.changed
	n.changed = false
	n.mu.Unlock()
	if changed && n.o.Changed != nil {
		n.o.Changed()
	}
	return env.Forever
}

// noteLeader records that member has announced itself as the leader, unless a later leader is
// known.
func (g *group) noteLeader(member string, lineage, term uint64) {
	n := g.n
	known := n.Leader(g.number)
	if cmp.Or(cmp.Compare(lineage, known.Lineage), cmp.Compare(term, known.Term)) < 0 {
		return
	}
	g.announced = n.env.Now()
	if l := (Leader{Member: member, Lineage: lineage, Term: term, Live: true}); l != known {
		n.leaders[g.number].Store(new(l))
		n.noteChange()
		n.retryParked()
	}
}

// doubtLeader records that the known leader may have stopped serving.
func (g *group) doubtLeader() {
	if l := g.n.Leader(g.number); l.Live {
		l.Live = false
		g.n.leaders[g.number].Store(new(l))
		g.n.noteChange()
	}
}

// announce tells every member that this node is serving as the group's leader.
func (g *group) announce(l *Leadership) {
	n := g.n
	g.noteLeader(n.o.Self, l.Lineage, l.Term)
	for _, member := range n.members {
		if member != n.o.Self {
			n.send(member, item{Kind: itemAnnounce, Group: g.number, Lineage: l.Lineage, Term: l.Term})
		}
	}
}

// peer returns the named peer, adding it on first use.
func (n *Node) peer(name string) *peer {
	if i := slices.IndexFunc(n.peers, func(p *peer) bool { return p.name == name }); i >= 0 {
		return n.peers[i]
	}
	n.peers = append(n.peers, &peer{name: name})
	return n.peers[len(n.peers)-1]
}
