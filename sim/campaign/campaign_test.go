package campaign

import (
	"runtime"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
	"narad/sim/workload"
)

// The README's command leaves out no profile.
func TestSampleHasEveryProfile(t *testing.T) {
	sampled := []workload.Profile{workload.NodeProfile}
	for _, run := range (Campaign{Profile: workload.NodeProfile, Sample: true}).sample() {
		sampled = append(sampled, run.Profile)
	}
	require.Equal(t, workload.Profiles(), slices.Compact(sampled))
}

// The default profile passes on a sample of the default seeds; narad-sim runs them all.
func TestNodeProfile(t *testing.T) {
	s := Campaign{First: 1, Seeds: testsize.Pick(2, 6, 60)}.Run(func(r workload.Result) {
		require.NoError(t, r.Err, "seed %d", r.Seed)
		require.True(t, r.EndedEarly || r.Stats.ProcessCrashes > 0, "seed %d has no process crash", r.Seed)
	})
	x := s.Total
	require.Zero(t, s.WithoutProcessCrash)
	require.Zero(t, x.UnknownHistories, "a history check timed out")
	if !testsize.AtLeast(testsize.Long) {
		return // too few seeds to cover every kind of fault
	}
	require.Positive(t, x.Stats.PowerLosses)
	require.Positive(t, x.RecoveryCrashes)
	require.Positive(t, x.GracefulStops)
	require.Positive(t, x.Stats.Losses.SectorsLost)
	for _, cause := range []string{"expired", "nacked", "leased at a crash", "ack undone by a crash"} {
		require.Positive(t, x.Causes[cause], "no redelivery was caused by: %s", cause)
	}
}

// A run is a function of its seed, regardless of concurrent runs and GOMAXPROCS.
func TestSameSeedSameRun(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	s := Campaign{First: 100, Seeds: testsize.Pick(1, 2, 10), Twice: true}.Run(func(workload.Result) {})
	require.Empty(t, s.Diverged)
	first := workload.Run(workload.Options{Seed: 100})
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	require.Equal(t, first.Hash, workload.Run(workload.Options{Seed: 100}).Hash)
	require.NotEqual(t, first.Hash, workload.Run(workload.Options{Seed: 101}).Hash)
}
