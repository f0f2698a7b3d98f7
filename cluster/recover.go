package cluster

import (
	"slices"

	"narad/cluster/group"
	"narad/internal/metastore"
)

// A replication group that has lost its majority for good resumes in two steps:
//
//  1. An operator accepts the loss, which marks the group as stranded. Its replicas stop, verify
//     their files and report where their logs end.
//  2. The controller picks the best replica as the survivor. That replica founds the group again,
//     in a new lineage, and the others are filled from it.
//
// [Node.RecoverGroups] strands the groups that are stuck. A recovery of the metadata strands all of
// them.

// Recovery is the result of [Node.RecoverGroups]. It lists the groups without a leader.
type Recovery struct {
	Stranded []int // by this call
	Waiting  []int // they may yet get a leader, or are being recovered already
}

// RecoverGroups strands the replication groups that have too few intact copies to elect a leader.
// The messages that each group's surviving copy lacks are lost. It must not be called in
// single-node mode.
//
// If a member of a group without a leader does not respond, nothing changes and the error is a
// [Refusal]. That member may have the best copy, or its return may be all that the group needs.
func (n *Node) RecoverGroups(guards ...metastore.Guard) (result Recovery, err error) {
	store := metastore.Guarded(n.store, guards...)
	propose := func(c metastore.Change) error {
		return store.Propose(func(*metastore.State) (metastore.Change, error) { return c, nil })
	}
	// Bring the nodes up to date with an empty proposal, and read the state before the reports.
	// Each change below names the revision of its group in that state, so it fails if the group has
	// changed since, and is never based on a report about an earlier revision.
	if err := n.Spread(propose(metastore.Change{})); err != nil {
		return result, err
	}
	groups := n.State().Groups()
	reports := n.liveReports()

	hasLeader := func(s GroupStatus) bool { return s.Leader != "" }
	mayResume := func(s GroupStatus) bool { return !s.Stuck }
	var stuck []*metastore.Group
	var absent []string
	for _, g := range groups {
		replicas, silent := reportsOn(g, reports)
		switch {
		case slices.ContainsFunc(replicas, hasLeader):
		case len(silent) > 0:
			absent = append(absent, silent...)
		case g.Stranded || slices.ContainsFunc(replicas, mayResume) || HasIntactMajority(replicas):
			result.Waiting = append(result.Waiting, g.Number)
		default:
			stuck = append(stuck, g)
		}
	}
	if len(absent) > 0 {
		return Recovery{}, mayHaveBestCopy(absent)
	}

	for _, g := range stuck {
		if err := propose(g.Strand()); err != nil {
			return result, err
		}
		result.Stranded = append(result.Stranded, g.Number)
	}
	return result, n.Spread(nil)
}

// HasIntactMajority reports whether the replicas of a group without a leader could elect one, given
// working disks and links. A recovery would then gain nothing. The replicas may disagree about who
// the voters are, and any of them may have the latest configuration. So the intact replicas must be
// a majority in each one's configuration.
func HasIntactMajority(replicas []GroupStatus) bool {
	intact := slices.DeleteFunc(slices.Clone(replicas), func(r GroupStatus) bool { return len(r.Electorate) == 0 })
	for _, candidate := range intact {
		votes := 0
		for _, voter := range intact {
			if slices.Contains(candidate.Electorate, voter.ID) {
				votes++
			}
		}
		if votes <= len(candidate.Electorate)/2 {
			return false
		}
	}
	return len(intact) > 0
}

// reportsOn returns what the members that hold a group say about it, in the order of
// [metastore.Group.Holders], and the members that have said nothing.
func reportsOn(
	g *metastore.Group, reports map[string]*Status,
) (replicas []GroupStatus, silent []string) {
	for _, seat := range g.Holders() {
		r := reports[seat.Member]
		if r == nil || r.Volume != seat.Volume || len(r.Groups) < g.Number {
			silent = append(silent, seat.Member)
		} else {
			replicas = append(replicas, r.Groups[g.Number-1])
		}
	}
	return replicas, silent
}

func mayHaveBestCopy(members []string) (why Refusal) {
	for _, member := range slices.Compact(slices.Sorted(slices.Values(members))) {
		why = append(why, refusal("replica_unknown", "%s may have the best copy of some partitions: "+
			"start it, with an empty data directory if its disk is lost", member)...)
	}
	return why
}

// resumeGroups gives each stranded group its survivor, once that is known. It reports whether there
// were such groups.
func (c *controller) resumeGroups() bool {
	n := c.node
	groups := n.State().Groups() // read before the reports, as in RecoverGroups
	if !slices.ContainsFunc(groups, func(g *metastore.Group) bool { return g.Stranded }) {
		return false
	}
	reports := n.liveReports()
	for _, g := range groups {
		if !g.Stranded {
			continue
		}
		if member, known := survivor(g, reports); known {
			resume := func(*metastore.State) (metastore.Change, error) { return g.Refound(member), nil }
			_ = n.store.Propose(resume) // the next round tries again
		}
	}
	return true
}

// survivor returns the member with the best copy of a stranded group. That is not known until every
// member that holds the group has verified its copy.
func survivor(g *metastore.Group, reports map[string]*Status) (member string, known bool) {
	replicas, silent := reportsOn(g, reports)
	if len(silent) > 0 {
		return "", false
	}
	seats := g.Holders()
	var ends []group.LogEnd
	for i, r := range replicas {
		isSeated := r.ID != 0 && r.ID == seats[i].ID
		if !isSeated || r.End == nil {
			return "", false
		}
		ends = append(ends, *r.End)
	}
	return seats[group.Survivor(ends)].Member, true
}
