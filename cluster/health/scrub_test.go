package health

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/engine/private"
	"narad/internal/metastore"
)

// An upgrade goes on only while the status succeeds, and a repair waits for the upgrade.
func TestFindingDoesNotBlockAnUpgrade(t *testing.T) {
	clusterWith := func(state private.ScrubState, last cluster.MemberView) Cluster {
		found := &cluster.ScrubStatus{Findings: []cluster.ScrubFinding{{Topic: "t", State: state}}}
		last.ID, last.Voter = "c", true
		return Cluster{Members: []Member{
			MemberOf(cluster.MemberView{
				Member: metastore.Member{ID: "a"}, Voter: true, Leader: true, Status: &cluster.Status{Scrub: found},
			}),
			MemberOf(cluster.MemberView{
				Member: metastore.Member{ID: "b"}, Voter: true, Status: &cluster.Status{Scrub: &cluster.ScrubStatus{}},
			}),
			MemberOf(last),
		}}
	}
	older := cluster.MemberView{Status: &cluster.Status{}}
	c := clusterWith(private.ScrubWaiting, older)
	require.Empty(t, c.Problems())
	require.Len(t, c.Notices(), 1)
	require.Contains(t, c.Notices()[0].Text, "Finish the upgrade of c")

	for name, c := range map[string]Cluster{
		"an only copy": clusterWith(private.ScrubLost, older),
		"upgraded": clusterWith(private.ScrubWaiting,
			cluster.MemberView{Status: &cluster.Status{Scrub: &cluster.ScrubStatus{}}}),
		"a silent node": clusterWith(private.ScrubWaiting, cluster.MemberView{StatusErr: errors.New("refused")}),
	} {
		problems, notices := c.ScrubFindings()
		require.Len(t, problems, 1, name)
		require.Empty(t, notices, name)
	}
}
