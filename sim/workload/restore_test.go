package workload

import (
	"testing"

	"narad/internal/testutil/testsize"
)

// AVL-16: a restore loses only what its snapshot lacks, and a recovery deletes no message.
func TestRestoreClusterProfile(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	const profile = RestoreClusterProfile
	ran := runSeeds(t, profile, testsize.Pick(1, 4, 60))
	requireRepeatable(t, ran)
	requireGoals(t, profile, ran, anyPlan, "a volume was restored")
	if !testsize.AtLeast(testsize.Long) {
		return // too few seeds to reach every goal
	}
	requireGoals(t, profile, ran, anyPlan, "a replica was rolled back", "a cluster was recovered",
		"messages were quarantined", "all replicas were rolled back")
	undoesGrowth := func(r *run) bool {
		return r.uses(growth) && r.uses(rewinds) && !r.uses(purges)
	}
	requireGoals(t, profile, ran, undoesGrowth, "a recovered topic was grown again")
}
