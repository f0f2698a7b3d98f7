package cluster

import (
	"cmp"
	"iter"
	"slices"

	"narad/metastore"
)

// MovesMax is the largest number of moves at a time in a cluster.
const MovesMax = 8

// plan writes the steps that the planner finds. It asks the store only if there is one.
func (c *controller) plan(term uint64) {
	for c.leadsIn(term) {
		s := c.node.State()
		if s == c.planned {
			return
		}
		if nextStep(s).IsNone() {
			c.planned = s
			return
		}
		step := func(s *metastore.State) (metastore.Change, error) { return nextStep(s), nil }
		if c.node.store.Propose(step) != nil {
			return
		}
	}
}

// planner chooses moves. It empties draining members and fills members that have arrived. It moves
// nothing else, because each move ends leases. Package move carries the moves out.
type planner struct {
	state     *metastore.State
	receivers []metastore.Member // lightest first
	weight    map[string]int     // partitions of each member after the present moves
	moves     int                // under way
}

// nextStep returns the next change of the planner, or none. It depends on the state alone, so a new
// leader goes on where the old one stopped.
func nextStep(s *metastore.State) metastore.Change {
	p := newPlanner(s)
	if change := p.callOff(); !change.IsNone() {
		return change
	}
	if p.moves >= MovesMax || len(p.receivers) == 0 || s.Knows(metastore.LevelMoves) != nil {
		return metastore.Change{}
	}
	if change := p.empty(); !change.IsNone() {
		return change
	}
	return p.fill()
}

func newPlanner(s *metastore.State) *planner {
	p := &planner{state: s, weight: map[string]int{}}
	for _, a := range places(s) {
		p.weight[home(a)]++
		if a.Target != "" {
			p.moves++
		}
	}
	for _, m := range s.Members() {
		if m.Receives() {
			p.receivers = append(p.receivers, m)
		}
	}
	slices.SortStableFunc(p.receivers, func(a, b metastore.Member) int { return p.weight[a.ID] - p.weight[b.ID] })
	return p
}

// places yields each partition with its assignment.
func places(s *metastore.State) iter.Seq2[metastore.Place, metastore.Assignment] {
	return func(yield func(metastore.Place, metastore.Assignment) bool) {
		for _, name := range s.TopicNames() {
			t, _ := s.Topic(name)
			for i, a := range s.Assignments(name) {
				at := metastore.Place{Topic: name, Incarnation: t.ID, Partition: int32(i), Epoch: a.Epoch}
				if !yield(at, a) {
					return
				}
			}
		}
	}
}

// home returns the owner of a partition after its move.
func home(a metastore.Assignment) string { return cmp.Or(a.Target, a.Owner) }

func (p *planner) member(id string) metastore.Member {
	m, _ := p.state.Member(id)
	return m
}

// callOff ends a move whose target is dead or leaves. The move of a dead source stays: the target
// may have the only copy.
func (p *planner) callOff() metastore.Change {
	for at, a := range places(p.state) {
		if a.Target != "" && !p.member(a.Target).Receives() && p.member(a.Owner).Alive() {
			return metastore.CallOff(at)
		}
	}
	return metastore.Change{}
}

// empty moves a partition of a draining member to the lightest receiver that suits it.
func (p *planner) empty() metastore.Change {
	for at, a := range places(p.state) {
		if owner := p.member(a.Owner); a.Target == "" && owner.Draining && owner.Alive() {
			to := slices.IndexFunc(p.receivers, func(m metastore.Member) bool { return !p.hasTwin(m.ID, at) })
			return metastore.SetTarget(at, p.receivers[max(to, 0)].ID)
		}
	}
	return metastore.Change{}
}

// fill gives a filling member a partition of the heaviest one, as long as that brings them closer.
func (p *planner) fill() metastore.Change {
	for _, m := range p.receivers {
		if !m.Filling {
			continue
		}
		for _, from := range slices.Backward(p.receivers) {
			if p.weight[from.ID]-p.weight[m.ID] < 2 {
				break
			}
			if at, found := p.choose(from.ID, m.ID); found {
				return metastore.SetTarget(at, m.ID)
			}
		}
		if p.state.Load(m.ID).Inbound == 0 { // a move may still be called off
			m.Filling = false
			return metastore.PutMember(m)
		}
	}
	return metastore.Change{}
}

// choose returns a partition of the topic that the two members share most unevenly.
func (p *planner) choose(from, to string) (best metastore.Place, found bool) {
	excess := map[string]int{}
	for at, a := range places(p.state) {
		switch home(a) {
		case from:
			excess[at.Topic]++
		case to:
			excess[at.Topic]--
		}
	}
	for at, a := range places(p.state) {
		better := !found || excess[at.Topic] > excess[best.Topic]
		if a.Owner == from && a.Target == "" && better && !p.hasTwin(to, at) {
			best, found = at, true
		}
	}
	return best, found
}

// hasTwin reports whether a member has the same partition of the topic's parent or of a child. A
// replica beside its parent would be no second copy (FAN-02).
func (p *planner) hasTwin(member string, at metastore.Place) bool {
	has := func(topic string) bool {
		all := p.state.Assignments(topic)
		return int(at.Partition) < len(all) && home(all[at.Partition]) == member
	}
	return has(p.state.Parent(at.Topic)) ||
		slices.ContainsFunc(p.state.Children(at.Topic), func(l metastore.Link) bool { return has(l.Child) })
}
