package workload

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
)

// REP-01, REP-02, REP-03, REP-04, REP-05, REP-06, REP-07: replicated topics keep their promises
// while volumes are destroyed, and a run with the real Raft library repeats exactly.
func TestReplicasProfile(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	c := Campaign{Profile: ReplicasProfile, First: 1, Seeds: testsize.Pick(1, 2, 12), Twice: true}
	s := c.Run(func(r Result) {
		require.NoError(t, r.Err, "seed %d", r.Seed)
		require.False(t, r.Diverged, "seed %d", r.Seed)
		require.Positive(t, r.Accepted, "seed %d", r.Seed)
	})
	requireGoals(t, c.Profile, s, anyPlan, "a volume was wiped")
}
