package campaign

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
	"narad/sim/check"
	"narad/sim/workload"
)

func TestAreasNameRealPackagesAndGoals(t *testing.T) {
	for pkg, a := range areas {
		require.DirExists(t, "../../"+pkg)
		for id := range strings.SplitSeq(a.goals, ", ") {
			require.True(t, id == "" || slices.ContainsFunc(check.Goals(), area{goals: id}.has), id)
		}
	}
}

func TestGoalsOfAChange(t *testing.T) {
	require.True(t, belongsTo(check.Goal{ID: "S-11 torn"}, "committer"))
	require.False(t, belongsTo(check.Goal{ID: "S-11 torn"}, "wal"))
	require.True(t, belongsTo(check.Goal{ID: "S-110"}, "wal"), "no area has this goal")
	require.Equal(t, AllGoals(), Change{"wal", "engine"}.Goals())
	require.Subset(t, Change{"segment"}.Goals(), workload.ErasureGoals())
	require.Equal(t, []workload.Profile{workload.ErasuresProfile}, profilesFor(workload.ErasureGoals()))
	require.Empty(t, Change{}.Goals())
}

func TestSampleHasMoreOfAChangedPackage(t *testing.T) {
	c := Campaign{Profile: workload.NodeProfile, Sample: true, Change: Change{"cluster/group"}}
	replicated := slices.DeleteFunc(c.sample(), func(o workload.Options) bool {
		return o.Profile != workload.ReplicasProfile
	})
	require.Len(t, replicated, changeSeeds)
}

func TestGoalsArePursuedWhileThatHelps(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	// The nth run is taken to reach the goal "n".
	pursue := func(goals ...check.Goal) (runs []workload.Profile) {
		s := newSummary()
		Campaign{First: 1, Seeds: 2}.pursue(goals, &s, func(r workload.Result) {
			runs = append(runs, r.Profile)
			s.Total.Goals[strconv.Itoa(len(runs))]++
		})
		return runs
	}
	require.Empty(t, pursue())
	require.Equal(t, []workload.Profile{workload.ClusterProfile},
		pursue(check.Goal{ID: "1", Scope: check.Cluster}))
	require.Len(t, pursue(check.Goal{ID: "2"}, check.Goal{ID: "never"}), 4)
}
