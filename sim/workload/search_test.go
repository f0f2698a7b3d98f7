package workload

import (
	"runtime"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// runSeeds runs the first seeds of a profile in parallel. Every run must pass.
func runSeeds(t *testing.T, profile Profile, seeds int) []Result {
	t.Helper()
	results := make([]Result, seeds)
	cores := make(chan struct{}, runtime.GOMAXPROCS(0))
	var group sync.WaitGroup
	for i := range results {
		cores <- struct{}{}
		group.Go(func() {
			results[i] = Run(Options{Profile: profile, Seed: uint64(1 + i)})
			<-cores
		})
	}
	group.Wait()
	for _, r := range results {
		require.NoError(t, r.Err, "%s seed %d", profile, r.Seed)
		require.Zero(t, r.UnknownHistories, "%s seed %d: a check timed out", profile, r.Seed)
	}
	return results
}

// requireRepeatable runs the seeds of runSeeds again, and requires the same traces.
func requireRepeatable(t *testing.T, ran []Result) {
	t.Helper()
	for i, again := range runSeeds(t, ran[0].Profile, len(ran)) {
		require.Equal(t, ran[i].Hash, again.Hash, "%s seed %d", again.Profile, again.Seed)
	}
}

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

// requireGoals searches further seeds for the goals that the results of runSeeds have not reached.
func requireGoals(
	t *testing.T, profile Profile, ran []Result, suits func(*run) bool, goals ...string,
) {
	t.Helper()
	missing := slices.Clone(goals)
	done := func(r Result) bool {
		missing = slices.DeleteFunc(missing, func(goal string) bool { return r.Goals[goal] > 0 })
		return len(missing) == 0
	}
	if !slices.ContainsFunc(ran, done) {
		search(t, Options{Profile: profile, Seed: 1 + uint64(len(ran))}, suits, done)
	}
	require.Empty(t, missing, "goals that %s never reached", profile)
}
