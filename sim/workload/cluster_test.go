package workload

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The profile passes on a part of its default seeds, and its runs are not harmless.
func TestClusterProfile(t *testing.T) {
	s := Campaign{Profile: ClusterProfile, First: 1, Seeds: 80}.Run(func(r Result) {
		require.NoError(t, r.Err, "seed %d", r.Seed)
	})
	require.Empty(t, s.Undecided)
	for _, goal := range []string{
		"S-38", "S-39 rerouted", "S-46", "INV-34 dispatchers", "INV-34 reroute",
		"a member was marked dead", "a volume was wiped", "a partition moved",
	} {
		require.Positive(t, s.Total.Goals[goal], goal)
	}
}

// Shrinking needs this: the choices and the limits of a run repeat it, also with an event log.
func TestAClusterIsAFunctionOfItsChoices(t *testing.T) {
	for seed := range uint64(6) {
		first := Run(Options{Seed: seed, Profile: ClusterProfile, Record: true})
		var log strings.Builder
		again := Run(Options{Seed: seed, Profile: ClusterProfile, Choices: first.Choices, Limits: &first.Used, Log: &log})
		require.Equal(t, first.Hash, again.Hash, "seed %d", seed)
		require.Contains(t, log.String(), "leads term 1")
	}
	require.NoError(t, Run(Options{Profile: ClusterProfile, Choices: []uint32{}}).Err)
}
