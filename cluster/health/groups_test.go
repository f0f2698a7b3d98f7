package health

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/cluster"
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
	full := cluster.GroupStatus{Error: "disk full"}
	report("a", whole, whole, full, hearsay) // deposed in group 2
	report("b", cluster.GroupStatus{Leader: "a", Term: 1}, short, short, cluster.GroupStatus{})

	require.Equal(t, "Replication groups: a leads 1; b leads 2, 3.", c.GroupLeaders())
	require.Equal(t, Problems{
		{Text: "Replicated partitions have no current copy on c (group 2, 3; lag up to 7)."},
		{Severe: true, Text: resuming + " (group 4)."},
		{Severe: true, Node: "a", Text: "a cannot keep its copy: disk full (group 3)."},
	}, c.groupProblems())

	c.Members[0].Leader = false
	require.Contains(t, c.groupProblems(), Problem{Severe: true, Text: noClusterLeader + " (group 4)."})
}

func TestNextStepForAGroupWithoutALeader(t *testing.T) {
	type status = cluster.GroupStatus
	advice := func(reports ...status) string {
		c := Cluster{Members: []Member{{ID: "a", Leader: true}, {ID: "b"}, {ID: "c"}, {ID: "other"}}}
		for i, g := range reports {
			g.Group, g.Members = 1, []string{"a", "b", "c"}
			c.Members[i].Report.Groups = []status{g}
		}
		return c.outage(1)
	}
	waits, stranded := status{Stuck: true}, status{Stranded: true}

	require.Equal(t, fmt.Sprintf(membersDown, "b and c"), advice(waits))
	require.Equal(t, resuming, advice(waits, waits, status{}))
	require.Equal(t, stuck, advice(waits, waits, waits))
	require.Equal(t, fmt.Sprintf(strandedMembersDown, "c"), advice(stranded, stranded))
	require.Equal(t, resuming, advice(stranded, stranded, stranded))

	intact := func(id uint64, voters ...uint64) status { return status{Stuck: true, ID: id, Electorate: voters} }
	require.Equal(t, hindered, advice(intact(1, 1, 2, 3), intact(2, 1, 2, 3), waits))
	require.Equal(t, stuck, advice(intact(1, 1, 2, 3), waits, waits))
	require.Equal(t, stuck, advice(intact(1, 1, 2, 3, 4), intact(4, 1, 2, 3, 4), waits))
}

func TestSlowDisksAreCalledSlow(t *testing.T) {
	m := Member{ID: "a", Status: "alive", Voter: true}
	m.Report.Groups = []cluster.GroupStatus{{Group: 1, SlowDisk: true}}
	text := fmt.Sprint(Cluster{Members: []Member{m}}.Problems())
	require.Contains(t, text, "The disk is slow on a")
	require.NotContains(t, text, "recover")
}
