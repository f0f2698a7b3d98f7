package workload

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testsize"
)

// AVL-16: a restore loses only what its snapshot lacks, and a recovery deletes no message.
func TestRestoreClusterProfile(t *testing.T) {
	testsize.Require(t, testsize.Default)
	// Only about one seed in a hundred grows a recovered topic. These include two.
	c := Campaign{Profile: RestoreClusterProfile, First: 161, Seeds: testsize.Pick(1, 4, 60), Twice: true}
	s := c.Run(func(r Result) {
		require.NoError(t, r.Err, "seed %d", r.Seed)
		require.False(t, r.Diverged, "seed %d", r.Seed)
	})
	require.Positive(t, s.Total.Goals["a volume was restored"])
	if !testsize.AtLeast(testsize.Long) {
		return // too few seeds to reach every goal
	}
	for _, goal := range []string{
		"a replica was rolled back", "a cluster was recovered", "messages were quarantined",
		"a recovered topic was grown again", "all replicas were rolled back",
	} {
		require.Positive(t, s.Total.Goals[goal], "%s was never reached", goal)
	}
}
