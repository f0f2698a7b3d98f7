package workload

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
	"narad/sim/fronts"
	"narad/sim/plan"
)

// API-17: a run with requests goes through both fronts, and repeats exactly.
func TestFrontsAreReached(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	for profile, force := range map[Profile]plan.Profile{
		OrderedProfile: only(oneMember, ordering, requests),
		ClusterProfile: only(threeNodes, durableLeases, requests),
	} {
		t.Run(string(profile), func(t *testing.T) {
			o := Options{Profile: profile, force: force, adjust: busy}
			reached := slices.Collect(maps.Keys(runSeedsTwice(t, o, 1)[0].Goals))
			for _, front := range []string{"native", "SQS"} {
				served := func(goal string) bool { return strings.HasPrefix(goal, fronts.Goal+front) }
				require.True(t, slices.ContainsFunc(reached, served), "no %s request", front)
			}
		})
	}
}
