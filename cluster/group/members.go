package group

import (
	"cmp"
	"errors"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"narad/internal/transport/wire"
)

// firstLineage is that of a group that has never been founded again.
const firstLineage = 1

// Reasons to discard a replica.
var (
	errMoved     = errors.New("the group has moved to other members")
	errReseated  = errors.New("the replica is older than its member's seat in the group")
	errRefounded = errors.New("the group has been founded again without the replica")
)

// obsolete returns why the group's stored replica must be discarded, or nil.
func (g *group) obsolete() error {
	s, p := &g.log.state, g.placement
	if s.ID == 0 || g.lost != nil {
		return g.lost
	}
	if p.Version < s.Created { // a restarted node's metastore may be behind what it had seen
		return nil
	}
	seat, seated := p.seat(g.n.o.Self)
	survivor := len(p.Founders) == 1 && p.Founders[0].ID == s.ID
	superseded := s.Lineage != 0 && s.Lineage < p.Lineage && !survivor
	switch {
	case !seated:
		return errMoved
	case s.Created < seat.Since:
		return errReseated
	case superseded:
		return errRefounded
	}
	return nil
}

// followPlacement discards, creates, founds and starts the node's replica as necessary.
func (g *group) followPlacement() error {
	for !g.n.closed {
		s, p := g.log.state, g.placement
		_, seated := p.seat(g.n.o.Self)
		var err error
		switch cause := g.obsolete(); {
		case cause != nil:
			err = g.discard(cause)
		case s.ID == 0 && !g.clean: // a crash may have cut a discard short, or the WAL was lost
			err = g.discardLeftovers()
		case s.ID == 0 && seated:
			err = g.create(p)
		case s.ID != 0 && s.Lineage < p.Lineage && p.Version >= s.Created:
			err = g.join(p)
		case p.Stranded && s.ID != 0 && g.end == nil:
			err = g.verify()
		case p.Stranded:
			return nil
		default:
			g.end = nil
			if g.replica == nil && s.ID != 0 && s.Lineage != 0 {
				g.startReplica()
			}
			return nil
		}
		if err != nil {
			return err
		}
	}
	return ErrClosed
}

// verify describes a stranded replica. A damaged one is the last choice for a founder, because
// nothing would be left to repair it from.
func (g *group) verify() error {
	var found Findings
	err := g.call(func() (err error) {
		found, err = g.machine.Verify()
		return err
	})
	if err != nil && !errors.Is(err, ErrDamaged) {
		return err
	}
	g.end = g.logEnd(err != nil || g.log.state.NeedsFill)
	g.end.Findings = found
	return nil
}

func (g *group) logEnd(damaged bool) *LogEnd {
	l := g.log
	term, _ := l.Term(l.last()) // the log has its own last entry
	return &LogEnd{
		Damaged: damaged, Lineage: l.state.Lineage, Term: term, Index: l.last(), CaughtUp: l.caughtUp(),
	}
}

// discard forgets the replica's ID before its data, so that no crash leaves one without the other.
func (g *group) discard(cause error) error {
	g.stopReplica()
	g.stepDown()
	if err := g.quarantineIfAhead(); err != nil {
		return err
	}
	if err := g.save(true, func(s *state) { *s = state{} }); err != nil {
		return err
	}
	g.lost, g.end = nil, nil
	g.n.noteChange()
	lost := !errors.Is(cause, errMoved)
	if !lost {
		cause = nil
	}
	g.emit(Discarded, cause)
	err := g.call(func() error { return g.machine.Discard(lost) })
	g.clean = err == nil
	return err
}

// discardLeftovers gives up data that no log describes.
func (g *group) discardLeftovers() error {
	if err := g.quarantineIfAhead(); err != nil {
		return err
	}
	err := g.call(func() error { return g.machine.Discard(true) })
	g.clean = err == nil
	return err
}

// quarantineIfAhead precedes every Discard, because the next fill removes what that leaves (G11).
func (g *group) quarantineIfAhead() error {
	p := g.placement
	if g.mayBeAheadOf(p) {
		if err := g.call(g.machine.Quarantine); err != nil {
			return err
		}
	}
	g.coveredBy = p.Lineage
	return nil
}

// mayBeAheadOf reports whether the state machine may have entries that a placement's lineage lacks,
// in its state or in what it has set aside.
func (g *group) mayBeAheadOf(p *Placement) bool {
	lineage := cmp.Or(g.log.state.Lineage, g.coveredBy)
	switch {
	case p.Stranded: // it is about to leave the comparison
		return true
	case lineage == 0: // the data has outlived its log, and may be from any lineage
		return p.Lineage > firstLineage
	case lineage == p.Lineage:
		return false
	}
	// The founder has won against the log, but a damaged replica loses even to a shorter one, and
	// an empty log says nothing about what was set aside.
	lostOnMerit := g.end != nil && !g.end.Damaged && g.end.Index > 0
	return !lostOnMerit
}

func (g *group) create(p *Placement) error {
	id := max(g.n.random.Uint64()>>1, 1)
	g.clean = false
	if err := g.save(true, func(s *state) { *s = state{ID: id, Created: p.Version} }); err != nil {
		return err
	}
	g.emit(Created, nil)
	g.n.noteChange()
	return nil
}

// join moves the replica to the placement's lineage. One that is not a founder is empty, and waits
// for a snapshot. A founder applies its whole log, whose end a lost majority may have committed,
// and begins a new one with the founders as voters. New founders thus all begin at index 1.
func (g *group) join(p *Placement) error {
	if !hasID(p.Founders, g.log.state.ID) {
		return g.save(false, func(s *state) { s.Lineage = p.Lineage })
	}
	g.stopReplica()
	g.stepDown()
	g.log.witness = nil // a founder goes on with what it has
	g.machine.Expect(nil)
	// This also waits for Raft's last writes.
	if err := g.save(false, func(s *state) { s.Witness = nil }); err != nil {
		return err
	}
	l, apply := g.log, g.machine.Apply
	if l.last() == 0 && p.Lineage > firstLineage { // it may have set the last copy aside
		if err := g.discardLeftovers(); err != nil {
			return err
		}
		g.clean = false
	}
	if l.state.NeedsFill {
		apply = g.machine.Salvage // G5
	}
	if err := g.resetProgress(); err != nil {
		return err
	}
	for l.applied.Index < l.last() {
		entries, err := l.Entries(l.applied.Index+1, l.last()+1, applyBytes)
		mustSucceed(err)
		if err := g.apply(entries, apply); err != nil {
			return err
		}
	}
	if err := g.sync(); err != nil {
		return err
	}
	if err := g.resetProgress(); err != nil { // the entries may have brought lost state back in use
		return err
	}
	// The version is 0 because the founders may have seen different ones.
	base := position{Index: l.last() + 1, Term: l.state.Term + 1, Config: config{Voters: p.Founders}}
	witness := l.witness
	err := g.save(true, func(s *state) {
		*s = state{ID: s.ID, Created: s.Created, Lineage: p.Lineage, Term: base.Term, Base: base}
		s.Witness = witness
	})
	if err == nil {
		g.emit(Founded, nil)
	}
	return err
}

// resetProgress has a founder accept its losses. A new replica has none.
func (g *group) resetProgress() error {
	if g.log.last() == 0 {
		return nil
	}
	return g.call(g.machine.ResetProgress)
}

// replicas returns a leader's view of the configuration, voters first.
func (r *replica) replicas() []ReplicaStatus {
	now := r.g.n.env.Now()
	var list []ReplicaStatus
	for i, member := range r.config.all() {
		list = append(list, ReplicaStatus{Replica: member, Voter: i < len(r.config.Voters)})
	}
	recent := r.recent()
	r.raw.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		s := &list[slices.IndexFunc(list, func(s ReplicaStatus) bool { return s.ID == id })]
		healthy := r.g.unfit() == nil
		if id != r.id {
			c := r.contact(id)
			healthy = c.willing && now < c.heard.Add(patience) && p.State != tracker.StateSnapshot
		}
		s.Current = healthy && p.Match >= recent
		s.Lag = r.committed - min(p.Match, r.committed)
	})
	return list
}

// recent returns the index that a leader's follower must have in order to be current.
func (r *replica) recent() uint64 { return max(r.lead.marks[0], r.lead.first, r.configIndex) }

// needed returns [Status.Needed].
func needed(replicas []ReplicaStatus) (members []string) {
	voters := 0
	for _, s := range replicas {
		if s.Voter {
			voters++
		}
		if s.Voter && s.Current {
			members = append(members, s.Member)
		}
	}
	if len(members)-1 > voters/2 {
		return nil
	}
	return members
}

// isCountedOn reports whether the group is short of a copy unless this node's is current. That is
// not so for a newcomer, since the replica that it replaces keeps voting meanwhile.
func (g *group) isCountedOn() bool {
	p, r := g.placement, g.replica
	if _, seated := p.seat(g.n.o.Self); !seated || p.Lineage == 0 {
		return false
	}
	return len(p.Leaving) == 0 || r != nil && r.votes()
}

func (r *replica) votes() bool { return hasID(r.config.Voters, r.id) }

// noteCurrent is called whenever the replica is known to have the leader's recent entries. A new
// voter counts only once it would know that after a restart (G8).
func (r *replica) noteCurrent() {
	if r.votes() && r.config.Confirmed && r.g.unfit() == nil {
		r.g.currentAt = r.g.n.env.Now()
	}
}

// behind returns [Status.Behind].
func (g *group) behind() bool {
	if g.placement == nil {
		return true
	}
	lapsed := g.currentAt == 0 || g.n.env.Now() > g.currentAt.Add(behindAfter)
	return g.isCountedOn() && (lapsed || g.log.state.NeedsFill)
}

// settled reports whether the group has the wanted voters, and each of them knows it (G8).
func (r *replica) settled(replicas []ReplicaStatus) bool {
	p := r.g.placement
	if !r.config.Confirmed || r.config.Version != p.Version || len(replicas) != len(p.Wanted) {
		return false
	}
	return r.lead.changing <= r.committed && !slices.ContainsFunc(replicas, func(s ReplicaStatus) bool {
		return !s.Voter || !s.Current || !hasID(p.Wanted, s.ID)
	})
}

// reconfigure proposes the next step towards the placement, if there is one.
func (r *replica) reconfigure() {
	p := r.g.placement
	busy := r.committed < max(r.lead.first, r.lead.changing) || r.lead.handover != nil ||
		r.raw.BasicStatus().LeadTransferee != 0
	if busy || p.Lineage != r.lineage || p.Version < r.config.Version {
		return
	}
	kind, subject := nextChange(p, r.replicas(), r.id)
	confirms := kind == pb.ConfChangeUpdateNode
	if confirms && r.config.Confirmed && r.config.Version == p.Version {
		return
	}

	others := func(list []Replica) []Replica {
		return slices.DeleteFunc(slices.Clone(list), func(o Replica) bool { return o.ID == subject.ID })
	}
	result := config{
		Version: p.Version, Voters: others(r.config.Voters), Learners: others(r.config.Learners),
		Confirmed: confirms,
	}
	switch kind {
	case pb.ConfChangeAddNode:
		result.Voters = append(result.Voters, subject)
	case pb.ConfChangeAddLearnerNode:
		result.Learners = append(result.Learners, subject)
	}
	r.stepProposals()
	mustSucceed(r.raw.ProposeConfChange(&pb.ConfChangeV2{
		Changes: []*pb.ConfChangeSingle{{Type: new(kind), NodeId: new(subject.ID)}},
		Context: wire.Append(nil, &result),
	}))
	r.lead.changing = r.last + 1
	r.advance(false)
}

// nextChange returns the change that brings replicas closer to a placement, or ConfChangeUpdateNode
// if there is none to make now. A new replica is a learner until it is current. An unwanted voter
// stays until its replacement votes, unless it is lost and could only raise the quorum.
func nextChange(p *Placement, replicas []ReplicaStatus, self uint64) (pb.ConfChangeType, Replica) {
	var voters, current, wantedVoters int
	for _, s := range replicas {
		if s.Voter {
			voters++
		}
		if s.Voter && s.Current {
			current++
		}
		if s.Voter && hasID(p.Wanted, s.ID) {
			wantedVoters++
		}
	}
	for _, s := range replicas {
		if hasID(p.Wanted, s.ID) || s.ID == self { // an unwanted leader hands over first
			continue
		}
		lost := !hasID(p.Leaving, s.ID)
		replaced := wantedVoters == len(p.Wanted)
		remaining := current
		if s.Current {
			remaining--
		}
		keepsQuorum := voters > 2 && remaining > (voters-1)/2
		if !s.Voter || keepsQuorum && (lost || replaced) {
			return pb.ConfChangeRemoveNode, s.Replica
		}
	}
	for _, w := range p.Wanted {
		i := slices.IndexFunc(replicas, func(s ReplicaStatus) bool { return s.ID == w.ID })
		switch {
		case !validID(w.ID):
		case i < 0:
			return pb.ConfChangeAddLearnerNode, w
		case !replicas[i].Voter && replicas[i].Current && current+1 > (voters+1)/2:
			return pb.ConfChangeAddNode, w
		}
	}
	return pb.ConfChangeUpdateNode, Replica{}
}
