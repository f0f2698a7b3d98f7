package health

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/cluster/group"
)

func TestGroups(t *testing.T) {
	var c Cluster
	require.Empty(t, c.GroupLeaders())
	report := func(id string, groups ...cluster.GroupStatus) {
		m := Member{ID: id, Leader: id == "a"}
		for i, g := range groups {
			g.Group = i + 1
			m.Report.Groups = append(m.Report.Groups, g)
		}
		c.Members = append(c.Members, m)
	}
	whole := cluster.GroupStatus{Leader: "a", Term: 1, Complete: true}
	short := cluster.GroupStatus{Leader: "b", Term: 2, Missing: []string{"c"}, Lag: 7}
	hearsay := cluster.GroupStatus{Leader: "c", Term: 1}
	recovered := cluster.GroupStatus{End: &group.LogEnd{}}
	unfilled := cluster.GroupStatus{Applied: 1, Unfilled: &group.LogEnd{}}
	full := cluster.GroupStatus{Error: "disk full"}
	report("a", whole, whole, full, hearsay, recovered, unfilled) // deposed in group 2
	report("b", cluster.GroupStatus{Leader: "a", Term: 1}, short, short, unfilled, recovered, unfilled)

	require.Equal(t, "Replication groups: a leads 1; b leads 2, 3.", c.GroupLeaders())
	require.Equal(t, Problems{
		{Text: "Replicated partitions have no current copy on c (group 2, 3; lag up to 7)."},
		{Severe: true, Text: noLeader + " (group 4)."},
		{Severe: true, Text: stranded + " (group 5)."},
		{Severe: true, Text: noSource + " (group 6)."},
		{Severe: true, Node: "a", Text: "a cannot keep its copy: disk full (group 3)."},
	}, c.groupProblems())

	c.Members[0].Leader = false
	require.Contains(t, c.groupProblems(), Problem{Severe: true, Text: noClusterLeader + " (group 4, 5, 6)."})
}
