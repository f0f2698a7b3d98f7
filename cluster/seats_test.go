package cluster

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/cluster/group"
	"narad/internal/metastore"
)

func TestSeatPlanner(t *testing.T) {
	var store *metastore.Replica
	store = metastore.NewReplica(func(plan metastore.Plan) error {
		change, err := plan(store.State())
		if err != nil || change.IsNone() {
			return err
		}
		next, err := store.State().Apply(change)
		if err == nil {
			store.Publish(next)
		}
		return err
	})
	apply := func(c metastore.Change) {
		require.NoError(t, store.Propose(func(*metastore.State) (metastore.Change, error) { return c, nil }))
	}
	put := func(m metastore.Member) {
		m.Volume, m.Level = m.ID, metastore.Level
		apply(metastore.PutMember(m))
	}
	var gone, unhealthy string
	p := seatPlanner{
		gone:    func(id string) bool { return id == gone },
		healthy: func(id string) bool { return id != unhealthy },
	}
	// run lets the planner and the groups work until they are done. It returns the seats and the
	// preferred leaders of the members a to e, and the most groups that converged at once.
	run := func() (seats, leads [5]int, most int) {
		for range 100 {
			for c := p.next(store.State()); !c.IsNone(); c = p.next(store.State()) {
				apply(c)
			}
			for i, m := range store.State().Members() {
				ids := slices.Repeat([]uint64{uint64(i + 1)}, metastore.Groups)
				require.NoError(t, store.Propose(metastore.ReportSeats(m.Volume, ids)))
			}
			converging := 0
			for _, g := range store.State().Groups() {
				if g.Converging {
					converging++
					apply(g.Converged())
				}
			}
			most = max(most, converging)
		}
		for _, g := range store.State().Groups() {
			leads[g.Preferred[0]-'a']++
			for _, seat := range g.Holders() {
				seats[seat.Member[0]-'a']++
			}
		}
		return seats, leads, most
	}
	expect := func(why string, wantSeats [5]int, wantMost int) {
		t.Helper()
		seats, leads, most := run()
		require.Equal(t, wantSeats, seats, why)
		require.Equal(t, wantMost, most, why)
		require.LessOrEqual(t, slices.Max(leads[:]), 4, why)
	}

	for _, id := range []string{"a", "b", "c"} {
		put(metastore.Member{ID: id})
	}
	require.Nil(t, keepsReplicas(store.State(), "a"))
	require.NoError(t, store.Create(metastore.Topic{
		Name: "t", ID: "00000000000000aa", Partitions: 3, Replicas: 3,
		VisibilityMs: 1, MaxInFlight: 1, MaxAckedAhead: 1,
	}))
	expect("founded", [5]int{12, 12, 12}, 12)
	require.NotNil(t, keepsReplicas(store.State(), "a"))

	unhealthy = "b"
	for _, g := range store.State().Groups() {
		apply(g.Prefer("a"))
	}
	_, leads, _ := run()
	require.Equal(t, [5]int{6, 0, 6}, leads, "a member with a fault is not asked to lead")

	unhealthy = "d"
	put(metastore.Member{ID: "d"})
	expect("a newcomer with a fault gets nothing", [5]int{12, 12, 12}, 0)
	unhealthy = ""
	expect("growing", [5]int{9, 9, 9, 9}, maxConverging)
	require.Nil(t, keepsReplicas(store.State(), "a"))

	put(metastore.Member{ID: "b", Dead: true})
	expect("a restart moves nothing", [5]int{9, 9, 9, 9}, 0)
	require.NotNil(t, keepsReplicas(store.State(), "a"))
	gone = "b"
	expect("a lost member is replaced at once", [5]int{12, 0, 12, 12}, 9)

	put(metastore.Member{ID: "a", Draining: true})
	expect("three copies come before a decommission", [5]int{12, 0, 12, 12}, 0)
	put(metastore.Member{ID: "e"})
	expect("decommission", [5]int{0, 0, 12, 12, 12}, maxConverging)

	put(metastore.Member{ID: "c", Dead: true})
	put(metastore.Member{ID: "a"})
	expect("a group that is not whole stays", [5]int{0, 0, 12, 12, 12}, 0)
	put(metastore.Member{ID: "c", Dead: true, Draining: true})
	seats, _, most := run()
	require.Equal(t, [5]int{12, 0, 0, 12, 12}, seats)
	require.Equal(t, 12, most, "a dead member that drains is replaced at once")

	put(metastore.Member{ID: "f"})
	put(metastore.Member{ID: "g"})
	put(metastore.Member{ID: "a", Draining: true})
	put(metastore.Member{ID: "d", Draining: true})
	for c := p.next(store.State()); !c.IsNone(); c = p.next(store.State()) {
		apply(c)
	}
	for _, g := range store.State().Groups() {
		require.LessOrEqual(t, len(g.Leaving), 1, "a group moves one replica at a time")
	}
}

// The metastore may be ahead of the placement that the group's leader has carried out.
func TestGroupSettlesOnlyInItsRevision(t *testing.T) {
	s := group.Status{Converged: true, Version: 2}
	require.True(t, hasConverged(s, &metastore.Group{Revision: 2}))
	require.False(t, hasConverged(s, &metastore.Group{Revision: 3}))
}

// Only a group's leader, and a survivor at work, know which copies it is missing.
func TestWhatAGroupIsMissing(t *testing.T) {
	seats := []metastore.Seat{{Member: "a", ID: 1}, {Member: "b", ID: 2}, {Member: "c", ID: 3}}
	wanted := &metastore.Group{Revision: 1, Lineage: 2, Seats: seats, Founders: seats[:1]}
	describe := func(s group.Status) GroupStatus {
		return describeGroup(seats[s.ID-1].Member, wanted, s)
	}
	all := []string{"a", "b", "c"}
	require.Equal(t, all, describe(group.Status{ID: 1, Lineage: 1, Voters: 3}).Missing, "not begun")
	require.Equal(t, all, describe(group.Status{ID: 1, Lineage: 2, Voters: 1}).Missing, "alone")
	require.Empty(t, describe(group.Status{ID: 1, Lineage: 2, Voters: 2}).Missing, "it has a peer")
	require.Empty(t, describe(group.Status{ID: 2, Lineage: 1}).Missing, "it is no founder")

	s := group.Status{ID: 2, Lineage: 2, Version: 1, Leader: group.Leader{Member: "b", Live: true}}
	for _, seat := range seats {
		r := group.ReplicaStatus{Replica: group.Replica{ID: seat.ID}, Voter: seat.ID != 3, Current: true}
		s.Replicas = append(s.Replicas, r)
	}
	require.Equal(t, []string{"c"}, describe(s).Missing, "a learner is no part of a majority")
	s.Replicas[2].Voter, s.Replicas[0].Current = true, false
	require.Equal(t, []string{"a"}, describe(s).Missing, "nor is a voter that lags")
	require.False(t, describe(s).Complete)
	s.Replicas[0].Current, s.Converged = true, true
	require.True(t, describe(s).Complete)
	wanted.Converging = true
	require.False(t, describe(s).Complete, "the metastore does not know yet")
}

// A replica that is removed behind a cut link does not learn so, and would count as lagging.
func TestLeaderNamesRemovedReplicas(t *testing.T) {
	wanted := &metastore.Group{Leaving: []metastore.Seat{{Member: "c", ID: 3}, {Member: "d", ID: 4}}}
	s := group.Status{
		Leader:   group.Leader{Member: "a", Live: true},
		Replicas: []group.ReplicaStatus{{Replica: group.Replica{ID: 3}}},
	}
	require.Equal(t, []string{"d"}, describeGroup("a", wanted, s).Removed)
}
