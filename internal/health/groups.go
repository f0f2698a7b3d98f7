package health

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"narad/cluster"
)

const noLeader = `Replicated partitions have no leader. If two of their disks are lost, start those ` +
	`nodes empty and run "narad cluster refound"`

const noSource = `Replicated partitions have no leader, and their copies wait to be mended from each ` +
	`other. Wipe no node. If this lasts with all nodes up, run "narad cluster refound"`

// Every remedy for a group is a change of the metadata, which needs the cluster's leader.
const noClusterLeader = "Replicated partitions have no leader. The cluster needs one first"

const stranded = "Replicated partitions resume once all their nodes are back from the recovery. " +
	"Start the lost ones with empty directories"

// MissingCopies returns the note on replicated partitions that lack the copies of these nodes,
// which may repeat.
func MissingCopies(nodes []string) string {
	nodes = slices.Compact(slices.Sorted(slices.Values(nodes)))
	return "no current copy on " + strings.Join(nodes, " and ")
}

// Groups returns the state of each replication group as its leader reports it. A group without a
// leader has only its number set, and an End if it is stranded.
func (c Cluster) Groups() (all []cluster.GroupStatus) {
	for _, m := range c.Members {
		for i, g := range m.Report.Groups {
			if i == len(all) {
				all = append(all, cluster.GroupStatus{Group: g.Group})
			}
			if g.End != nil && all[i].Leader == "" {
				all[i].End = g.End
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
			parts = append(parts, m.ID+" leads "+numbers(groups))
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
		case g.Leader == "" && !c.hasLeader():
			add(g, Problem{Severe: true, Text: noClusterLeader})
		case g.Leader == "" && g.End != nil:
			add(g, Problem{Severe: true, Text: stranded})
		case g.Leader == "" && c.unfilled(g.Group) > 1:
			add(g, Problem{Severe: true, Text: noSource})
		case g.Leader == "":
			add(g, Problem{Severe: true, Text: noLeader})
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
		detail := "group " + numbers(affected[i])
		if lags[i] > 0 {
			detail += fmt.Sprintf("; lag up to %d", lags[i])
		}
		all[i].Text += " (" + detail + ")."
	}
	return all
}

// unfilled counts a group's replicas that have had data, and wait to be filled from another.
func (c Cluster) unfilled(group int) (count int) {
	for _, m := range c.Members {
		for _, g := range m.Report.Groups {
			if g.Group == group && g.Applied > 0 && g.Unfilled != nil {
				count++
			}
		}
	}
	return count
}

func numbers(list []int) string {
	texts := make([]string, len(list))
	for i, n := range list {
		texts[i] = strconv.Itoa(n)
	}
	return strings.Join(texts, ", ")
}
