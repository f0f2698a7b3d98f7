package workload

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/sim/history"
)

// A wider waiver, or a workload whose faults no longer meet its messages, fails no seed. It only
// makes "ok" mean less. The limits leave room for the chance that so few seeds are subject to.
func TestRunsJudgeWhatTheyUsedTo(t *testing.T) {
	type share struct {
		promise        history.Promise
		judged, tested int // percent of all claims
	}
	for _, tc := range []struct {
		profile Profile
		seeds   uint64
		atLeast []share
	}{
		{NodeProfile, 12, []share{
			{history.NoLoss, 55, 25}, {history.AckStays, 55, 30}, {history.LeaseHolds, 65, 0},
		}},
		{ClusterProfile, 6, []share{
			{history.NoLoss, 55, 15}, {history.AckStays, 80, 50}, {history.LeaseHolds, 75, 0},
		}},
		{EnumeratedProfile, 60, []share{
			{history.NoLoss, 80, 65}, {history.AckStays, 90, 0}, {history.LeaseHolds, 85, 1},
		}},
	} {
		t.Run(string(tc.profile), func(t *testing.T) {
			t.Parallel()
			// Each seed has the same weight, because a few have a thousand times the calls of others.
			judged, tested := make([]int, len(tc.atLeast)), make([]int, len(tc.atLeast))
			runs := make([]int, len(tc.atLeast))
			for seed := uint64(1); seed <= tc.seeds; seed++ {
				r := Run(Options{Seed: seed, Profile: tc.profile})
				require.NoError(t, r.Err, "seed %d", seed)
				for i, want := range tc.atLeast {
					c := r.Promises[want.promise]
					if claims := c.Judged + c.AllWaived(); claims > 0 {
						judged[i] += 100 * c.Judged / claims
						tested[i] += 100 * c.Tested / claims
						runs[i]++
					}
				}
			}
			for i, want := range tc.atLeast {
				require.Positive(t, runs[i], "%v: never came up", want.promise)
				assert.GreaterOrEqual(t, judged[i]/runs[i], want.judged, "%v: percent judged", want.promise)
				assert.GreaterOrEqual(t, tested[i]/runs[i], want.tested, "%v: percent tested", want.promise)
			}
		})
	}
}
