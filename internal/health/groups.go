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

// groups returns the state of each replication group as its leader reports it. A group without a
// leader has only its number set.
func (c Cluster) groups() (all []cluster.GroupStatus) {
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
	for _, g := range c.groups() {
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
	add := func(group int, p Problem) {
		at := slices.Index(all, p)
		if at < 0 {
			at = len(all)
			all, affected = append(all, p), append(affected, nil)
		}
		affected[at] = append(affected[at], group)
	}
	for _, g := range c.groups() {
		switch {
		case g.Leader == "":
			add(g.Group, Problem{Severe: true, Text: noLeader})
		case len(g.Missing) > 0:
			text := "Replicated partitions lack a current copy on " + strings.Join(g.Missing, " and ")
			add(g.Group, Problem{Text: text})
		case !g.Complete:
			add(g.Group, Problem{Text: "Replicated partitions are changing nodes"})
		}
	}
	for _, m := range c.Members {
		for _, g := range m.Report.Groups {
			if g.Error != "" {
				text := fmt.Sprintf("%s cannot keep its copy: %s", m.ID, g.Error)
				add(g.Group, Problem{Severe: true, Node: m.ID, Text: text})
			}
		}
	}
	for i := range all {
		all[i].Text += fmt.Sprintf(" (group %s).", numbers(affected[i]))
	}
	return all
}

func numbers(list []int) string {
	texts := make([]string, len(list))
	for i, n := range list {
		texts[i] = strconv.Itoa(n)
	}
	return strings.Join(texts, ", ")
}
