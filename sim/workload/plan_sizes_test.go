package workload

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
)

// The seeds of each profile draw sizes at their limits, and never beyond.
func TestSizesAreDrawnUpToTheirLimits(t *testing.T) {
	for _, profile := range []Profile{
		NodeProfile, ClusterProfile, TrackedProfile, ReclaimProfile, OrderedProfile, ReplicasProfile,
	} {
		missing := []quantity{produceBatch, consumeBatch, ackBatch, partitionCount, keyBytes, anyDelay}
		if profile == ClusterProfile || profile == ReplicasProfile {
			missing = append(missing, childCount)
		}
		for seed := uint64(1); seed < 5000 && len(missing) > 0; seed++ {
			r := newRun(Options{Profile: profile, Seed: seed})
			missing = slices.DeleteFunc(missing, func(q quantity) bool {
				q.allowance = 0 // no time passes here
				n := r.size(q, 3)
				require.True(t, 3 <= n && n <= q.limit, "%s of %d", q.name, n)
				return n == q.limit
			})
		}
		require.Empty(t, missing, profile)
	}
}

// Each workload uses its sizes, and passes with them at their limits.
func TestWorkloadsReachTheLimits(t *testing.T) {
	batches := []quantity{produceBatch, consumeBatch, ackBatch}
	common := append([]quantity{partitionCount, keyBytes, idBytes}, batches...)
	tracked := append([]quantity{redriveBatch, headerCount, headerBytes, awaitedDelay}, common...)
	for _, c := range []struct {
		profile Profile
		durable bool
		size    testsize.Size
		want    []quantity
	}{
		{OrderedProfile, false, testsize.Medium, append([]quantity{anyDelay}, common...)},
		{NodeProfile, true, testsize.Long, append([]quantity{anyDelay, partitionCount}, batches...)},
		{TrackedProfile, false, testsize.Long, tracked},
		{TrackedClusterProfile, false, testsize.Long, append([]quantity{childCount}, tracked...)},
		{ReplicasProfile, false, testsize.Long, append([]quantity{childCount, awaitedDelay}, common...)},
	} {
		t.Run(fmt.Sprintf("%s,durable=%t", c.profile, c.durable), func(t *testing.T) {
			testsize.Require(t, c.size)
			for missing := c.want; len(missing) > 0; {
				q := missing[0]
				suits := func(r *run) bool { return r.uses(q.feature) && r.uses(durableLeases) == c.durable }
				_, found := search(t, Options{Profile: c.profile, largest: q.feature}, suits, func(r Result) bool {
					missing = slices.DeleteFunc(slices.Clone(missing), func(q quantity) bool {
						return r.Goals[limitGoal+q.name] > 0
					})
					return !slices.Contains(missing, q)
				})
				require.True(t, found, "no %s at its limit", q.name)
			}
		})
	}
}

// A full batch may spend its credit long after it was sent, but only once.
func TestCreditOfAFullBatchIsSpentOnce(t *testing.T) {
	for times, passes := range map[int]bool{1: true, 2: false} {
		r := newRun(Options{Profile: OrderedProfile, Seed: 1, largest: fullBatches})
		r.w.Go("script", func() {
			r.e.Sleep(time.Minute)
			require.Equal(t, produceBatch.limit, r.size(produceBatch, 1))
			for range times {
				r.e.Sleep(time.Minute)
				r.checkRates()
				r.spending.debt[0] = rateBudgets[0].perUnit * float64(produceBatch.limit)
				r.e.Sleep(time.Second)
				r.checkRates()
			}
		})
		err := r.w.Run(time.Hour)
		require.Equal(t, passes, err == nil, "%d times: %v", times, err)
	}
}
