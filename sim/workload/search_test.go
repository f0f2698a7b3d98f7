package workload

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

// What a seed draws shifts with the code. So a test that needs a situation names no seed: it says
// which plans allow the situation, and runs those until one reaches it.

// search runs the seeds from o.Seed on whose plans suit, until done accepts a result. Every run
// must pass. It returns the last result, and false if it gave up.
func search(t *testing.T, o Options, suits func(*run) bool, done func(Result) bool) (Result, bool) {
	t.Helper()
	const maxRuns, maxPlans = 300, 100_000
	for runs, end := 0, o.Seed+maxPlans; runs < maxRuns && o.Seed < end; o.Seed++ {
		if !suits(newRun(o)) {
			continue
		}
		runs++
		r := Run(o)
		require.NoError(t, r.Err, "%s seed %d", o.Profile, o.Seed)
		if done(r) {
			t.Logf("reached in %d runs", runs)
			return r, true
		}
	}
	return Result{}, false
}

func anyPlan(*run) bool { return true }

// firstRun returns the first result that is wanted.
func firstRun(t *testing.T, o Options, wanted func(Result) bool) Result {
	t.Helper()
	r, found := search(t, o, anyPlan, wanted)
	require.True(t, found, "no run is as the test needs it")
	return r
}

// requireGoals searches further seeds for the goals that a campaign from seed 1 has not reached.
func requireGoals(t *testing.T, profile Profile, s Summary, suits func(*run) bool, goals ...string) {
	t.Helper()
	missing := slices.Clone(goals)
	done := func(r Result) bool {
		missing = slices.DeleteFunc(missing, func(goal string) bool { return r.Goals[goal] > 0 })
		return len(missing) == 0
	}
	if !done(s.Total) {
		search(t, Options{Profile: profile, Seed: 1 + uint64(s.Seeds)}, suits, done)
	}
	require.Empty(t, missing, "goals that %s never reached", profile)
}
