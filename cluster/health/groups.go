package health

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"narad/cluster"
)

// The next step for a group without a leader, by its state. See [Cluster.outage].
const (
	// Every remedy for a group is a change of the metadata, which needs the cluster's leader.
	noClusterLeader = "Replicated partitions have no leader. The cluster needs one first"

	membersDown = "Replicated partitions have no leader. Start or reconnect %s. If a disk is lost " +
		"for good, start its node with an empty data directory"

	strandedMembersDown = "Replicated partitions resume once all their nodes are back from the " +
		"recovery. Start %s, with an empty data directory if the disk is lost"

	resuming = "Replicated partitions have no leader yet. Unless another fault is listed, wait: " +
		"their nodes are electing one, or checking and filling copies"

	hindered = "Replicated partitions have no leader, although enough of their copies are intact. " +
		"Wipe no node. Check the nodes' disks, load and network; service resumes by itself"

	stuck = "Replicated partitions cannot elect a leader, because too few of their copies are " +
		`intact. Wipe no node. Run "narad cluster recover" to continue from the best copy`
)

// MissingCopies returns the note on replicated partitions that lack the copies of these nodes,
// which may repeat.
func MissingCopies(nodes []string) string {
	nodes = slices.Compact(slices.Sorted(slices.Values(nodes)))
	return "no current copy on " + strings.Join(nodes, " and ")
}

// Groups returns the state of each replication group as its leader reports it. A group without a
// leader has only its number set.
func (c Cluster) Groups() (all []cluster.GroupStatus) {
	for _, m := range c.Members {
		for i, g := range m.Report.Groups {
			if i == len(all) {
				all = append(all, cluster.GroupStatus{Group: g.Group})
			}
			if g.Leader == m.ID && g.Term > all[i].Term {
				all[i] = g
			}
		}
	}
	return all
}

// GroupLeaders says who leads the replication groups, or returns "" if none has a leader.
func (c Cluster) GroupLeaders() string {
	led := map[string][]int{}
	for _, g := range c.Groups() {
		led[g.Leader] = append(led[g.Leader], g.Group)
	}
	var parts []string
	for _, m := range c.Members {
		if groups := led[m.ID]; len(groups) > 0 {
			parts = append(parts, m.ID+" leads "+Numbers(groups))
		}
	}
	if len(parts) == 0 {
		return ""
	}
	return "Replication groups: " + strings.Join(parts, "; ") + "."
}

// groupProblems reports the groups that lack a leader or a copy. Those with the same problem share
// a sentence, because one node's fault affects many.
func (c Cluster) groupProblems() (all Problems) {
	var affected [][]int // the groups of each problem
	var lags []uint64    // and their largest lag
	add := func(g cluster.GroupStatus, p Problem) {
		at := slices.Index(all, p)
		if at < 0 {
			at = len(all)
			all, affected, lags = append(all, p), append(affected, nil), append(lags, 0)
		}
		affected[at] = append(affected[at], g.Group)
		lags[at] = max(lags[at], g.Lag)
	}
	for _, g := range c.Groups() {
		switch {
		case g.Leader == "":
			add(g, Problem{Severe: true, Text: c.outage(g.Group)})
		case len(g.Missing) > 0:
			add(g, Problem{Text: "Replicated partitions have " + MissingCopies(g.Missing)})
		case !g.Complete:
			add(g, Problem{Text: "Replicated partitions are changing nodes"})
		}
	}
	for _, m := range c.Members {
		for _, g := range m.Report.Groups {
			if g.Error != "" {
				text := fmt.Sprintf("%s cannot keep its copy: %s", m.ID, g.Error)
				add(g, Problem{Severe: true, Node: m.ID, Text: text})
			}
		}
	}
	for i := range all {
		detail := "group " + Numbers(affected[i])
		if lags[i] > 0 {
			detail += fmt.Sprintf("; lag up to %d", lags[i])
		}
		all[i].Text += " (" + detail + ")."
	}
	return all
}

// outage says why a group has no leader, and what to do next. It advises a recovery only in the
// state in which [cluster.Node.RecoverGroups] makes one.
func (c Cluster) outage(group int) string {
	if !c.hasLeader() {
		return noClusterLeader
	}
	reports := map[string]cluster.GroupStatus{}
	var members []string
	stranded := false
	for _, m := range c.Members {
		if len(m.Report.Groups) >= group {
			g := m.Report.Groups[group-1]
			reports[m.ID] = g
			members = append(members, g.Members...)
			stranded = stranded || g.Stranded
		}
	}

	var down []string
	var replicas []cluster.GroupStatus
	allStuck := len(members) > 0
	for _, id := range slices.Compact(slices.Sorted(slices.Values(members))) {
		g, responds := reports[id]
		if !responds {
			down = append(down, id)
		}
		replicas = append(replicas, g)
		allStuck = allStuck && g.Stuck
	}
	switch {
	case len(down) > 0 && stranded:
		return fmt.Sprintf(strandedMembersDown, strings.Join(down, " and "))
	case len(down) > 0:
		return fmt.Sprintf(membersDown, strings.Join(down, " and "))
	case stranded || !allStuck:
		return resuming
	case cluster.HasIntactMajority(replicas):
		return hindered
	}
	return stuck
}

// Skipped reports what the survivors of recoveries have gone on without.
func (c Cluster) Skipped() (all Problems) {
	for _, m := range c.Members {
		var skipped []string
		for _, g := range m.Report.Groups {
			skipped = append(skipped, g.Skipped...)
		}
		if len(skipped) > 0 {
			all.Warnf(`No copy was intact, so the recovery from %s has skipped %s. Run `+
				`"narad salvage DIR" on every node to get back what the other copies have.`,
				m.ID, strings.Join(skipped, "; "))
		}
	}
	return all
}

// slowDisks names the members whose disks are slow, or returns "".
func (c Cluster) slowDisks() string {
	var slow []string
	for _, m := range c.Members {
		if slices.ContainsFunc(m.Report.Groups, func(g cluster.GroupStatus) bool { return g.SlowDisk }) {
			slow = append(slow, m.ID)
		}
	}
	return strings.Join(slow, " and ")
}

// Numbers returns a list of groups as text.
func Numbers(list []int) string {
	texts := make([]string, len(list))
	for i, n := range list {
		texts[i] = strconv.Itoa(n)
	}
	return strings.Join(texts, ", ")
}
