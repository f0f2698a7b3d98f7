package workload

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
)

func TestClusterProfile(t *testing.T) {
	runSeeds(t, Options{Profile: ClusterProfile}, testsize.Pick(1, 4))
}

// Shrinking relies on a run's choices and limits reproducing it, even with an event log.
func TestClusterReplaysFromChoices(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	for seed := range testsize.Pick[uint64](1, 1, 6) {
		first := Run(Options{Seed: seed, Profile: ClusterProfile, Record: true})
		var log strings.Builder
		again := Run(Options{Seed: seed, Profile: ClusterProfile, Choices: first.Choices, Limits: &first.Used, Log: &log})
		require.Equal(t, first.Hash, again.Hash, "seed %d", seed)
		require.Contains(t, log.String(), "leads term 1")
	}
	require.NoError(t, Run(Options{Profile: ClusterProfile, Choices: []uint32{}}).Err)
}
