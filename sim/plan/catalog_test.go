package plan_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/sim"
	"narad/sim/plan"
)

func needing(anyOf ...plan.Name) []plan.Need { return []plan.Need{plan.Needing("a reason", anyOf...)} }

func newCatalog() *plan.Catalog {
	var c plan.Catalog
	c.Register( // not in the order of their stages
		plan.Feature{
			Name: "limits", Stage: plan.Operators, Share: 50,
			Conflicts: []plan.Conflict{{With: []plan.Name{"tracked"}, If: "cluster", Reason: "a reason"}},
		},
		plan.Feature{Name: "moves", Stage: plan.Faults, Share: 50, Needs: needing("cluster")},
		plan.Feature{
			Name: "tracked", Stage: plan.Kind, Share: 20, ShareWith: []plan.Share{{With: "cluster", Percent: 60}},
			Adjust: func(_ *sim.World, p *plan.Plan) { p.Producers *= 2 },
		},
		plan.Feature{
			Name: "rot", Stage: plan.Disk, Share: 30,
			Conflicts: []plan.Conflict{plan.Excluding("a reason", "moves")},
		},
		plan.Feature{Name: "slow", Stage: plan.Disk, Share: 30},
		plan.Feature{Name: "node", Stage: plan.Topology, Share: 3},
		plan.Feature{Name: "cluster", Stage: plan.Topology, Share: 1},
		plan.Feature{
			Name: "mixed", Stage: plan.Workload, Share: 1,
			Adjust: func(_ *sim.World, p *plan.Plan) { p.Producers = 3 },
		},
		plan.Feature{Name: "ordered", Stage: plan.Workload, Brings: []plan.Name{"tracked"}, Needs: needing("node")},
	)
	return &c
}

func TestSelectionsFollowSharesAndRules(t *testing.T) {
	c, count := newCatalog(), map[plan.Name]float64{}
	const seeds = 4000
	for seed := range uint64(seeds) {
		s := c.Select(seed, plan.Profile{})
		require.Equal(t, s, c.Select(seed, plan.Profile{}))
		require.NotEqual(t, s.Has("node"), s.Has("cluster"), s)
		require.False(t, s.Has("rot") && s.Has("slow", "moves"), s)
		require.False(t, s.Has("moves") && s.Has("node"), s)
		require.False(t, s.Has("limits") && s.Has("tracked") && s.Has("cluster"), s)
		for _, name := range s {
			count[name] += 100.0 / seeds
		}
	}
	want := map[plan.Name]float64{"node": 75, "mixed": 100, "ordered": 0, "rot": 30, "slow": 30, "tracked": 30}
	for name, percent := range want { // order-free: each on its own
		require.InDelta(t, percent, count[name], 3, name)
	}
}

func TestProfilesForceFeatures(t *testing.T) {
	c := newCatalog()
	for seed := range uint64(100) {
		require.Subset(t, c.Select(seed, plan.Profile{With: []plan.Name{"moves"}}), []plan.Name{"moves", "cluster"})
		require.Subset(t, c.Select(seed, plan.Profile{With: []plan.Name{"ordered"}}), []plan.Name{"node", "tracked"})
		require.False(t, c.Select(seed, plan.Profile{Without: []plan.Name{"node", "rot"}}).Has("node", "rot"))
	}
	require.Panics(t, func() { c.Select(1, plan.Profile{With: []plan.Name{"ordered", "moves"}}) })
}

func TestNewFeatureLeavesTheOthers(t *testing.T) {
	before, after := newCatalog(), newCatalog()
	after.Register(plan.Feature{Name: "new", Stage: plan.Storage, Share: 50})
	for seed := range uint64(100) {
		s := slices.DeleteFunc(after.Select(seed, plan.Profile{}), func(n plan.Name) bool { return n == "new" })
		require.Equal(t, before.Select(seed, plan.Profile{}), s)
	}
}

func TestCanMeet(t *testing.T) {
	c := newCatalog()
	require.True(t, c.CanMeet("limits", "tracked"))
	require.True(t, c.CanMeet("limits", "moves"))
	require.False(t, c.CanMeet("limits", "tracked", "moves"))
	require.False(t, c.CanMeet("ordered", "moves"), "through their needs")
	require.False(t, c.CanMeet("moves", "rot"))
	require.False(t, c.CanMeet("slow", "rot"))
}

func TestWithout(t *testing.T) {
	c, s := newCatalog(), plan.Set{"node", "ordered", "rot", "tracked"}
	require.Equal(t, plan.Set{"node", "rot"}, c.Without(s, "tracked"))
	require.Equal(t, plan.Set{"rot", "tracked"}, c.Without(s, "node"))
	require.True(t, c.IsOptional(s, "rot"))
	require.False(t, c.IsOptional(s, "tracked"), "the workload brings it")
}

func TestDrawAdjustsTheDefaultsInOrder(t *testing.T) {
	c := newCatalog()
	s := c.Select(1, plan.Profile{With: []plan.Name{"tracked", "mixed"}})
	want := plan.Default()
	want.Features, want.Producers = s, 6
	require.Equal(t, want, c.Draw(sim.New(sim.Options{}), s, sim.Policy{}))
}

func TestRegisterWantsReasons(t *testing.T) {
	for _, f := range []plan.Feature{
		{Name: "rot", Stage: plan.Disk},
		{Name: "no stage"},
		{Name: "need", Stage: plan.Disk, Needs: []plan.Need{{AnyOf: []plan.Name{"node"}}}},
		{Name: "conflict", Stage: plan.Disk, Conflicts: []plan.Conflict{{With: []plan.Name{"node"}}}},
	} {
		require.Panics(t, func() { newCatalog().Register(f) }, f.Name)
	}
}
