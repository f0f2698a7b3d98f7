package workload

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
)

// REP-01, REP-02, REP-03, REP-04, REP-05, REP-06, REP-07, REP-08: replicated topics keep their
// promises while volumes are destroyed, and a run with the real Raft library repeats exactly.
func TestReplicasProfile(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	ran := runSeeds(t, ReplicasProfile, testsize.Pick(1, 2, 12))
	requireRepeatable(t, ran)
	for _, r := range ran {
		require.Positive(t, r.Accepted, "seed %d", r.Seed)
	}
	requireGoals(t, ReplicasProfile, ran, anyPlan, "a volume was wiped")
}
