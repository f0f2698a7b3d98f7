package group

import (
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"narad/cluster/transport/wire"
)

// This file decides which replicas are current, and changes a group's Raft configuration, one
// replica at a time, until it matches the placement (G8).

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
			healthy = c.willing && now < c.heard.Add(electionTimeout) && p.State != tracker.StateSnapshot
		}
		s.Current = healthy && p.Match >= recent
		s.Lag = r.committed - min(p.Match, r.committed)
	})
	return list
}

// recent returns the index that a follower must have reached in order to be current. It is called
// on the leader. The index covers what was committed up to a second ago, the first entry of the
// term, and the latest configuration change.
func (r *replica) recent() uint64 { return max(r.lead.marks[0], r.lead.first, r.configIndex) }

// currentVotersBesides counts the current voters other than id, including the leader, on which it
// is called. The follower id relies on that count when it falls behind to save space. If its only
// trouble is a full disk, other full voters are not counted. Otherwise two full followers would
// both fall behind, each relying on the other.
func (r *replica) currentVotersBesides(id uint64) (count uint64) {
	needsRoom := r.contact(id).willing
	for _, s := range r.replicas() {
		full := r.contact(s.ID).full || s.ID == r.id && r.g.n.full
		if s.ID != id && s.Voter && s.Current && !(needsRoom && full) {
			count++
		}
	}
	return count
}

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

// isCountedOn reports whether the group is short of a copy while this node's replica is not
// current. That is not so for a new replica that does not vote yet, as long as the replica that it
// replaces is still there.
func (g *group) isCountedOn() bool {
	p, r := g.placement, g.replica
	if _, seated := p.seat(g.n.o.Self); !seated || p.Lineage == 0 {
		return false
	}
	isVoter := r != nil && r.votes()
	return isVoter || len(p.Leaving) == 0
}

func (r *replica) votes() bool { return hasID(r.config.Voters, r.id) }

// noteCurrent is called whenever the replica is known to have the leader's recent entries. A new
// voter counts as current only once its configuration is confirmed, so that it would still know
// that it is a voter after a restart (G8).
func (r *replica) noteCurrent() {
	if r.votes() && r.config.Confirmed && r.g.unfit() == nil {
		r.g.currentAt = r.g.n.env.Now()
	}
}

// Progress returns the indexes that this node's replica of a group has applied and knows to be
// committed. Both are 0 unless it was current within the last election timeout.
func (n *Node) Progress(number int) (applied, committed uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.groups == nil {
		return 0, 0
	}
	g := n.groups[number]
	if g.replica == nil || g.currentAt == 0 || n.env.Now() > g.currentAt.Add(electionTimeout) {
		return 0, 0
	}
	return g.log.applied.Index, g.replica.committed
}

// behind returns [Status.Behind].
func (g *group) behind() bool {
	if g.placement == nil {
		return true
	}
	lapsed := g.currentAt == 0 || g.n.env.Now() > g.currentAt.Add(behindAfter)
	return g.isCountedOn() && (lapsed || g.log.state.NeedsFill)
}

// converged reports whether the group has the wanted voters, and each of them knows it (G8).
func (r *replica) converged(replicas []ReplicaStatus) bool {
	p := r.g.placement
	confirmed := r.config.Confirmed && r.config.Version == p.Version
	changing := r.lead.changing > r.committed
	if !confirmed || changing || len(replicas) != len(p.Wanted) {
		return false
	}
	for _, s := range replicas {
		if !s.Voter || !s.Current || !hasID(p.Wanted, s.ID) {
			return false
		}
	}
	return true
}

// reconfigure proposes the next step towards the placement, if there is one.
func (r *replica) reconfigure() {
	p := r.g.placement
	// Raft accepts a change only once the previous change and the term's first entry are committed.
	pending := r.committed < max(r.lead.first, r.lead.changing)
	handingOver := r.lead.handover != nil || r.raw.BasicStatus().LeadTransferee != 0
	outdated := p.Lineage != r.lineage || p.Version < r.config.Version
	if pending || handingOver || outdated {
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

// nextChange returns the configuration change that brings replicas closer to a placement, or
// ConfChangeUpdateNode if there is none to make now.
//
// A new replica is a learner until it is current. An unwanted voter stays until its replacement
// votes. The exception is a voter that is lost, which the placement shows by not even listing it as
// leaving. It will never vote again and only raises the quorum, so it may go first.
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
		dispensable := keepsQuorum && (lost || replaced)
		if !s.Voter || dispensable {
			return pb.ConfChangeRemoveNode, s.Replica
		}
	}
	promotionKeepsQuorum := current+1 > (voters+1)/2
	for _, w := range p.Wanted {
		i := slices.IndexFunc(replicas, func(s ReplicaStatus) bool { return s.ID == w.ID })
		switch {
		case !validID(w.ID): // its member has not reported one yet
		case i < 0:
			return pb.ConfChangeAddLearnerNode, w
		case !replicas[i].Voter && replicas[i].Current && promotionKeepsQuorum:
			return pb.ConfChangeAddNode, w
		}
	}
	return pb.ConfChangeUpdateNode, Replica{}
}
