package cluster

import (
	"slices"

	"narad/cluster/group"
	"narad/internal/metastore"
)

// RefoundGroups revives the replication groups that have lost all their replicas but one, which
// becomes the only voter until the others are refilled. What that replica lacks is lost. It returns
// the numbers of those groups. The node must have peers.
//
// Every member with a seat in such a group must respond, or the error is a [Refusal]. Nothing
// better then exists anywhere, and a group that is merely down is never touched.
//
// A group is as dead if each replica that is left waits to be filled from another. The best one
// then survives, and the others are quarantined.
//
// A last replica that turns out to be damaged can refill nobody. Its group is founded again by each
// call, which succeeds once the damaged topic has been purged or deleted.
func (n *Node) RefoundGroups(guards ...metastore.Guard) (refounded []int, err error) {
	store := metastore.Guarded(n.store, guards...)
	propose := func(c metastore.Change) error {
		return store.Propose(func(*metastore.State) (metastore.Change, error) { return c, nil })
	}
	// The reports must be newer than the state, whose revisions the changes name.
	if err := n.Spread(propose(metastore.Change{})); err != nil {
		return nil, err
	}
	s := n.State()
	reports := n.liveReports()

	var changes []metastore.Change
	var blocked Refusal
	for _, g := range s.Groups() {
		choose := soleSurvivor
		if g.Stranded {
			choose = bestSurvivor
		}
		survivor, why := choose(g, reports)
		if survivor != "" {
			changes = append(changes, g.Refound(survivor))
			refounded = append(refounded, g.Number)
		}
		if len(why) > 0 && !slices.Contains(blocked, why[0]) {
			blocked = append(blocked, why...)
		}
	}
	if len(blocked) > 0 {
		return nil, blocked
	}
	for i, c := range changes {
		if err := propose(c); err != nil {
			return refounded[:i], err
		}
	}
	return refounded, n.Spread(nil)
}

// soleSurvivor returns the member with the only replica of a group that has lost its other ones, or
// with the best of several that all wait for a fill. It returns neither a member nor a refusal if
// the group does not need to be founded again.
func soleSurvivor(g *metastore.Group, reports map[string]*Status) (string, Refusal) {
	var silent, survivors []string
	var unfilled []group.LogEnd // of the survivors
	for _, seat := range g.Holders() {
		r := reports[seat.Member]
		if r == nil || r.Volume != seat.Volume || len(r.Groups) < g.Number {
			silent = append(silent, seat.Member)
			continue
		}
		isFounder := slices.Contains(g.Founders, seat)
		switch status := r.Groups[g.Number-1]; {
		case status.Leader != "":
			return "", nil
		case len(status.Missing) > 0 && status.Error == "": // it is refilling the others
			return "", nil
		case seat.ID == 0 || status.ID != seat.ID: // it has not opened its replica
			silent = append(silent, seat.Member)
		case status.Applied > 0 || isFounder:
			survivors = append(survivors, seat.Member)
			if status.Unfilled != nil {
				unfilled = append(unfilled, *status.Unfilled)
			}
		}
	}
	mayRecover := len(survivors) > 1 && len(unfilled) < len(survivors)
	switch {
	case len(g.Founders) == 0 || mayRecover:
		return "", nil
	case len(silent) > 0:
		return "", mayHaveBestCopy(silent[0])
	case len(survivors) == 0: // everything is lost, but the partitions must work again
		return g.Preferred, nil
	case len(survivors) == 1:
		return survivors[0], nil
	}
	return survivors[group.BestFounder(unfilled)], nil
}

// bestSurvivor returns the member with the best replica of a stranded group. It refuses until all
// the members with a seat have reported theirs.
func bestSurvivor(g *metastore.Group, reports map[string]*Status) (string, Refusal) {
	seats := g.Holders()
	var ends []group.LogEnd
	for _, seat := range seats {
		r := reports[seat.Member]
		if r == nil || r.Volume != seat.Volume || len(r.Groups) < g.Number {
			return "", mayHaveBestCopy(seat.Member)
		}
		status := r.Groups[g.Number-1]
		if seat.ID == 0 || status.ID != seat.ID || status.End == nil {
			return "", mayHaveBestCopy(seat.Member)
		}
		ends = append(ends, *status.End)
	}
	return seats[group.BestFounder(ends)].Member, nil
}

func mayHaveBestCopy(member string) Refusal {
	return refusal("replica_unknown", "%s may have the best copy of some partitions: "+
		"start it, with an empty volume if its data is lost", member)
}

// resumeGroups founds stranded groups again as their members return. It needs no operator, who has
// already accepted any loss by recovering the cluster. It reports whether there were such groups.
func (c *controller) resumeGroups() bool {
	n := c.node
	groups := n.State().Groups() // read before the reports, as in RefoundGroups
	if !slices.ContainsFunc(groups, func(g *metastore.Group) bool { return g.Stranded }) {
		return false
	}
	reports := n.liveReports()
	for _, g := range groups {
		if best, _ := bestSurvivor(g, reports); g.Stranded && best != "" {
			refound := func(*metastore.State) (metastore.Change, error) { return g.Refound(best), nil }
			_ = n.store.Propose(refound) // the next round tries again
		}
	}
	return true
}
