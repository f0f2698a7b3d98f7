package workload

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
	"narad/sim/plan"
)

// The seeds of each profile draw sizes at their limits, and never beyond.
func TestSizesAreDrawnUpToTheirLimits(t *testing.T) {
	testsize.Require(t, testsize.Medium)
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

// A workload uses its sizes, and passes with them at their limits. limitExplorations has the other
// workloads, and the full batch of acks, which depends on what a consumer happens to get.
func TestOrderedWorkloadReachesTheLimits(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	for stretch, want := range map[plan.Name][]quantity{
		fullBatches: {produceBatch, consumeBatch},
		wideTopics:  {partitionCount},
		longDelays:  {anyDelay},
		longFields:  {keyBytes, idBytes},
	} {
		t.Run(string(stretch), func(t *testing.T) {
			o := Options{Profile: OrderedProfile, force: only(oneMember, ordering, stretch), largest: true}
			o.adjust = func(p *plan.Plan) {
				busy(p)
				if stretch == fullBatches {
					withBacklog(p)
				}
			}
			r := mustRun(t, o)
			for _, q := range want {
				require.Positive(t, r.Goals[limitGoal+q.name], q.name)
			}
		})
	}
}

// A full batch may spend its credit long after it was sent, but only once.
func TestCreditOfAFullBatchIsSpentOnce(t *testing.T) {
	for times, passes := range map[int]bool{1: true, 2: false} {
		r := newRun(Options{Profile: OrderedProfile, force: forcing(fullBatches), largest: true})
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
