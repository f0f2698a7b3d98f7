package cluster

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/cluster/group"
	"narad/internal/metastore"
)

func TestSoleSurvivorAmongUnfilledReplicas(t *testing.T) {
	seats := []metastore.Seat{{Member: "a", ID: 1}, {Member: "b", ID: 2}, {Member: "c", ID: 3}}
	g := &metastore.Group{Number: 1, Seats: seats, Founders: seats[:2]}
	choose := func(replicas ...GroupStatus) (string, Refusal) {
		reports := map[string]*Status{}
		for i, r := range replicas {
			r.ID = seats[i].ID
			reports[seats[i].Member] = &Status{Groups: []GroupStatus{r}}
		}
		return soleSurvivor(g, reports)
	}
	expect := func(want string, replicas ...GroupStatus) {
		t.Helper()
		got, why := choose(replicas...)
		require.Empty(t, why)
		require.Equal(t, want, got)
	}
	corrupt := GroupStatus{Applied: 5, Unfilled: &group.LogEnd{Term: 2, Index: 90}}
	behind := GroupStatus{Applied: 9, Unfilled: &group.LogEnd{Term: 2, Index: 10}}
	intact, empty := GroupStatus{Applied: 9}, GroupStatus{}

	expect("a", corrupt, behind, empty)
	expect("b", behind, corrupt, empty)
	expect("", corrupt, intact, empty)
	expect("", corrupt, behind, intact)
	_, why := choose(corrupt, behind)
	require.Equal(t, mayHaveBestCopy("c"), why)

	expect("", empty, intact, empty) // a founder is a voter even if it has applied nothing
	g.Founders = nil
	expect("", intact, empty, empty) // the group has yet to be founded
}

// No survivor is chosen while a member has not said what it has.
func TestUnreportedReplicaBlocksARefound(t *testing.T) {
	seats := []metastore.Seat{{Member: "a"}}
	g := &metastore.Group{Number: 1, Seats: seats, Founders: seats}
	for _, report := range []*Status{{}, {Groups: []GroupStatus{{End: &group.LogEnd{}}}}} {
		reports := map[string]*Status{"a": report}
		_, why := soleSurvivor(g, reports)
		require.Equal(t, mayHaveBestCopy("a"), why)
		_, why = bestSurvivor(g, reports)
		require.Equal(t, mayHaveBestCopy("a"), why)
	}
}
