package cluster

import (
	"slices"

	"narad/internal/metastore"
)

// This file decides which members hold the replicas of each group, and which member should lead it.
// It runs on the metastore's leader, and only records the wanted seats there. Each group's own
// leader then changes its Raft configuration to match.

const (
	// replaceAfter is how long a member must be silent before its seats go to other members, if
	// there are any. It is longer than a restart takes, because a new replica must copy all the
	// group's data.
	replaceAfter = 2 * DeadAfter
	// maxConverging limits how many groups are moved at once for a decommission or for balance. It
	// does not delay the repair of a group that has lost a replica.
	maxConverging = 3
)

// planSeats proposes the seat planner's steps. It asks for reports only if there is work to do.
func (c *controller) planSeats(term uint64) {
	n := c.node
	if len(n.State().Groups()) == 0 || c.resumeGroups() {
		return
	}
	p := seatPlanner{
		gone:    func(id string) bool { return c.silence(id) >= replaceAfter },
		healthy: func(string) bool { return true },
	}
	if p.next(n.State()).IsNone() {
		return
	}
	reports := n.liveReports()
	p.healthy = func(id string) bool { return reports[id] != nil && reports[id].NotReady == "" }
	step := func(s *metastore.State) (metastore.Change, error) { return p.next(s), nil }
	for c.leadsIn(term) && !p.next(n.State()).IsNone() {
		if n.store.Propose(step) != nil {
			return
		}
	}
}

// seatPlanner chooses the next change to the groups' seats and preferred leaders. Like the planner
// of moves, it derives all remaining work from the metastore, so a new leader can continue it.
type seatPlanner struct {
	gone    func(member string) bool // it has been silent for replaceAfter
	healthy func(member string) bool // it can take on more
}

// next returns the most urgent change, if any.
func (p seatPlanner) next(s *metastore.State) metastore.Change {
	seats, leads := map[string]int{}, map[string]int{}
	converging := 0
	for _, g := range s.Groups() {
		for _, seat := range g.Seats {
			seats[seat.Member]++
		}
		leads[g.Preferred]++
		converging += rank(g.Converging)
	}
	var receivers []string // fewest seats first
	for _, m := range s.Members() {
		if m.Receives() && p.healthy(m.ID) {
			receivers = append(receivers, m.ID)
		}
	}
	slices.SortStableFunc(receivers, func(a, b string) int { return seats[a] - seats[b] })

	// Unless a member is lost, a group moves only after its previous move has finished, so that
	// moving does not cost it its quorum.
	mayMove := func(g *metastore.Group) bool { return !g.Converging && converging < maxConverging }
	// The reasons to replace a seat, most urgent first: its member is lost, its member is draining,
	// or the seats are spread unevenly.
	reasons := []func(g *metastore.Group, from metastore.Member, to string) bool{
		func(_ *metastore.Group, from metastore.Member, _ string) bool {
			return from.Dead && (from.Draining || p.gone(from.ID))
		},
		func(g *metastore.Group, from metastore.Member, to string) bool {
			// A group cannot finish a move while another of its replicas is failing. If that
			// replica's member is draining, the member whose seat is leaving can take its place.
			// That unblocks the group, and needs no copying, because that member still has its
			// replica.
			_, takesBack := g.SeatOf(to)
			return from.Draining && (takesBack || mayMove(g))
		},
		func(g *metastore.Group, from metastore.Member, to string) bool {
			unwell := func(s metastore.Seat) bool { return !slices.Contains(receivers, s.Member) }
			narrowsGap := seats[from.ID]-seats[to] >= 2
			return narrowsGap && mayMove(g) && !slices.ContainsFunc(g.Seats, unwell)
		},
	}
	for _, shouldReplace := range reasons {
		if change := replaceSeat(s, receivers, shouldReplace); !change.IsNone() {
			return change
		}
	}
	return balanceLeaders(s, receivers, leads)
}

// replaceSeat finds the first seat that should go to one of the receivers.
func replaceSeat(
	s *metastore.State, receivers []string,
	should func(g *metastore.Group, from metastore.Member, to string) bool,
) metastore.Change {
	for _, to := range receivers {
		for _, g := range s.Groups() {
			if !g.MaySeat(to) {
				continue
			}
			for _, seat := range g.Seats {
				if from, _ := s.Member(seat.Member); should(g, from, to) {
					return g.Replace(from.ID, to)
				}
			}
		}
	}
	return metastore.Change{}
}

// balanceLeaders changes the preferred leader of a group if that narrows a gap between receivers.
func balanceLeaders(s *metastore.State, receivers []string, leads map[string]int) metastore.Change {
	for _, g := range s.Groups() {
		for _, seat := range g.Seats {
			narrowsGap := leads[g.Preferred]-leads[seat.Member] >= 2
			if narrowsGap && slices.Contains(receivers, seat.Member) {
				return g.Prefer(seat.Member)
			}
		}
	}
	return metastore.Change{}
}

// seatsOf counts the groups in which a member has a seat, even a leaving one.
func seatsOf(s *metastore.State, member string) (n int) {
	for _, g := range s.Groups() {
		if _, seated := g.SeatOf(member); seated {
			n++
		}
	}
	return n
}

// keepsReplicas returns a refusal unless enough members remain to take a leaving one's seats.
func keepsReplicas(s *metastore.State, leaving string) Refusal {
	rest := 0
	for _, m := range s.Members() {
		rest += rank(m.ID != leaving && m.Receives())
	}
	if rest >= metastore.ReplicationFactor || seatsOf(s, leaving) == 0 {
		return nil
	}
	return refusal("below_replicas", "only %d live nodes would remain, and replicated topics need %d: "+
		"add a node first", rest, metastore.ReplicationFactor)
}
