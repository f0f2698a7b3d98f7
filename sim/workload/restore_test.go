package workload

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
)

// AVL-16: a restore loses only what its snapshot lacks, and a recovery deletes no message.
func TestRestoreClusterProfile(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	c := Campaign{Profile: RestoreClusterProfile, First: 1, Seeds: testsize.Pick(1, 4, 60), Twice: true}
	s := c.Run(func(r Result) {
		require.NoError(t, r.Err, "seed %d", r.Seed)
		require.False(t, r.Diverged, "seed %d", r.Seed)
	})
	requireGoals(t, c.Profile, s, anyPlan, "a volume was restored")
	if !testsize.AtLeast(testsize.Long) {
		return // too few seeds to reach every goal
	}
	requireGoals(t, c.Profile, s, anyPlan, "a replica was rolled back", "a cluster was recovered",
		"messages were quarantined", "all replicas were rolled back")
	undoesGrowth := func(r *run) bool {
		return r.uses(growth) && r.uses(rewinds) && !r.uses(purges)
	}
	requireGoals(t, c.Profile, s, undoesGrowth, "a recovered topic was grown again")
}
