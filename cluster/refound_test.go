package cluster

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/cluster/group"
	"narad/internal/metastore"
)

func TestSoleSurvivorAmongUnfilledReplicas(t *testing.T) {
	seats := []metastore.Seat{{Member: "a", ID: 1}, {Member: "b", ID: 2}, {Member: "c", ID: 3}}
	g := &metastore.Group{Number: 1, Seats: seats, Founders: seats[:2], Preferred: "b"}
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
	g.Founders = []metastore.Seat{{Member: "lost"}}
	expect("c", empty, empty, intact)
	expect("b", empty, empty, empty)
	expect("", empty, GroupStatus{Leader: "c"}, intact)
	expect("", empty, empty, GroupStatus{Applied: 9, Missing: []string{"a"}})
	expect("c", empty, empty, GroupStatus{Applied: 9, Missing: []string{"a"}, Error: "damaged"})
	g.Founders = nil
	expect("", intact, empty, empty) // the group has yet to be founded
}

// No survivor is chosen while a member has not said what it has.
func TestUnreportedReplicaBlocksARefound(t *testing.T) {
	end := &group.LogEnd{}
	for _, c := range []struct {
		id     uint64 // of the seat
		report Status
	}{
		{0, Status{}},
		{0, Status{Groups: []GroupStatus{{End: end}}}},
		{1, Status{Groups: []GroupStatus{{ID: 2, End: end}}}},
		{1, Status{Groups: []GroupStatus{{ID: 1, End: end}}, Volume: "another"}},
	} {
		seats := []metastore.Seat{{Member: "a", ID: c.id}}
		g := &metastore.Group{Number: 1, Seats: seats, Founders: seats}
		reports := map[string]*Status{"a": &c.report}
		_, why := soleSurvivor(g, reports)
		require.Equal(t, mayHaveBestCopy("a"), why)
		_, why = bestSurvivor(g, reports)
		require.Equal(t, mayHaveBestCopy("a"), why)
	}

	g := &metastore.Group{Number: 1, Seats: []metastore.Seat{{Member: "a", ID: 1}}}
	_, why := bestSurvivor(g, map[string]*Status{"a": {Groups: []GroupStatus{{ID: 1}}}})
	require.Equal(t, mayHaveBestCopy("a"), why, "it has not verified its replica")
}
