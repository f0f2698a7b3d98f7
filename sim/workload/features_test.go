package workload

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
	"narad/server/config"
	"narad/sim/plan"
)

// Any two features meet in some run, unless their needs and conflicts say why they cannot.
func TestFeaturesMeet(t *testing.T) {
	testsize.Require(t, testsize.Long)
	type pair [2]plan.Name
	all, missing := features.Features(), map[pair]bool{}
	for i, a := range all {
		require.True(t, features.CanMeet(a.Name), "no run can have %q", a.Name)
		for _, b := range all[i:] {
			if features.CanMeet(a.Name, b.Name) {
				missing[pair{a.Name, b.Name}] = true
			}
		}
	}
	t.Logf("%d features, with %d pairs that may meet", len(all), len(missing)-len(all))

	for seed := uint64(1); seed <= 5000 && len(missing) > 0; seed++ {
		for _, row := range profileTable {
			selected := features.Select(seed, row.Profile)
			for i, a := range selected { // which is in the catalog's order, like the pairs
				for _, b := range selected[i:] {
					delete(missing, pair{a, b})
				}
			}
		}
	}
	require.Empty(t, missing, "these never meet: raise a share, or declare a conflict")
}

// A misspelt name would silently be a need that is never met, or a conflict that never applies.
func TestFeaturesNameOthers(t *testing.T) {
	var names []plan.Name
	for _, f := range features.Features() {
		names = append(names, f.Name)
	}
	for _, f := range features.Features() {
		named := slices.Clone(f.Brings)
		for _, share := range f.ShareWith {
			named = append(named, share.With)
		}
		for _, need := range f.Needs {
			named = append(named, need.AnyOf...)
		}
		for _, conflict := range f.Conflicts {
			named = append(named, conflict.With...)
		}
		require.Subset(t, names, named, f.Name)
	}
}

// Every workload runs with the server's storage settings, and with each of the others.
func TestWorkloadsMeetTheServersSettings(t *testing.T) {
	server := config.Defaults().Storage
	isDefault := func(p *plan.Plan) bool {
		return p.Preallocate == server.WALPrealloc && p.SharedReads && p.Codec.String() == server.Codec &&
			p.Interval == server.CommitInterval && p.Tick == server.TickInterval
	}
	for _, profile := range []Profile{
		NodeProfile, ClusterProfile, ReplicasProfile, OrderedProfile, OrderedReplicasProfile, NamedProfile,
		SteadyProfile, SchedulesProfile, FanoutOnlyProfile,
	} {
		seen := map[string]bool{}
		for seed := range uint64(100) {
			p := &newRun(Options{Profile: profile, Seed: seed}).plan
			for name, has := range map[string]bool{ // order-free: a set
				"defaults": isDefault(p), "no preallocation": !p.Preallocate, "copied reads": !p.SharedReads,
				"compression": p.Codec != 0, "eviction": p.Evict > 0,
			} {
				seen[name] = seen[name] || has
			}
		}
		for name, has := range seen { // order-free: each on its own
			require.True(t, has, "%s never has %s", profile, name)
		}
	}
}
