package workload

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
	"narad/sim/model"
	"narad/sim/plan"
)

// ORD-11..ORD-16
func TestOrderedProfiles(t *testing.T) {
	for _, profile := range []Profile{OrderedProfile, OrderedClusterProfile, OrderedReplicasProfile} {
		t.Run(string(profile), func(t *testing.T) {
			if profile != OrderedProfile {
				testsize.Require(t, testsize.Medium)
			}
			for _, r := range runSeedsTwice(t, Options{Profile: profile}, testsize.Pick(1, 1, 12)) {
				require.Positive(t, r.Promises.Searched(), "seed %d", r.Seed)
			}
		})
	}
}

// ORD-01: the same clients and the same checker find an ordinary topic out of order. With few
// messages, or many keys, it could keep the order by chance.
func TestOrdinaryTopicIsNotOrdered(t *testing.T) {
	o := Options{Profile: OrderedProfile, force: only(oneMember, ordering), unordered: true}
	o.adjust = func(p *plan.Plan) {
		busy(p)
		p.Keys = 2
	}
	for o.Seed = range testsize.Pick[uint64](1, 3) {
		err := Run(o).Err
		v, ok := errors.AsType[*model.Violation](err)
		require.True(t, ok, "seed %d: %v", o.Seed, err)
		// Which of the two rules breaks first depends on the schedule.
		require.Contains(t, []string{"ORD-12", "ORD-13"}, v.Invariant, "seed %d: %v", o.Seed, err)
	}
}
