package workload

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
	"narad/sim/model"
)

// ORD-11..ORD-16
func TestOrderedProfiles(t *testing.T) {
	for _, profile := range orderedProfiles {
		ran := runSeeds(t, profile, testsize.Pick(1, 2, 12))
		requireRepeatable(t, ran)
		for _, r := range ran {
			require.Positive(t, r.Histories)
		}
	}
}

// ORD-01: the same clients and the same checker find an ordinary topic out of order.
func TestOrdinaryTopicIsNotOrdered(t *testing.T) {
	for seed := range uint64(3) {
		err := Run(Options{Profile: OrderedProfile, Seed: seed, unordered: true}).Err
		v, ok := errors.AsType[*model.Violation](err)
		require.True(t, ok, "seed %d: %v", seed, err)
		require.Equal(t, "ORD-12", v.Invariant, "seed %d: %v", seed, err)
	}
}
