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
	for _, profile := range []Profile{OrderedProfile, OrderedClusterProfile, OrderedReplicasProfile} {
		ran := runSeeds(t, profile, testsize.Pick(1, 2, 12))
		requireRepeatable(t, ran)
		for _, r := range ran {
			require.Positive(t, r.Promises.Searched())
		}
	}
}

// ORD-01: the same clients and the same checker find an ordinary topic out of order.
func TestOrdinaryTopicIsNotOrdered(t *testing.T) {
	for seed, found := uint64(0), 0; found < 3; seed++ {
		require.Less(t, seed, uint64(6), "too few seeds have found it")
		err := Run(Options{Profile: OrderedProfile, Seed: seed, unordered: true}).Err
		if err == nil { // a run with few messages may keep the order by chance
			continue
		}
		found++
		v, ok := errors.AsType[*model.Violation](err)
		require.True(t, ok, "seed %d: %v", seed, err)
		require.Equal(t, "ORD-12", v.Invariant, "seed %d: %v", seed, err)
	}
}
