package workload

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
)

// The cluster profile passes on a sample of its default seeds and reaches its key goals.
func TestClusterProfile(t *testing.T) {
	ran := runSeeds(t, ClusterProfile, testsize.Pick(2, 8, 80))
	if !testsize.AtLeast(testsize.Long) {
		return // too few seeds to reach every goal
	}
	requireGoals(t, ClusterProfile, ran, anyPlan,
		"S-38", "S-39 rerouted", "S-46", "INV-34 dispatchers", "INV-34 reroute",
		"a member was marked dead", "a volume was wiped", "a partition moved")
}

// Shrinking relies on a run's choices and limits reproducing it, even with an event log.
func TestClusterReplaysFromChoices(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	for seed := range testsize.Pick[uint64](1, 2, 6) {
		first := Run(Options{Seed: seed, Profile: ClusterProfile, Record: true})
		var log strings.Builder
		again := Run(Options{Seed: seed, Profile: ClusterProfile, Choices: first.Choices, Limits: &first.Used, Log: &log})
		require.Equal(t, first.Hash, again.Hash, "seed %d", seed)
		require.Contains(t, log.String(), "leads term 1")
	}
	require.NoError(t, Run(Options{Profile: ClusterProfile, Choices: []uint32{}}).Err)
}
