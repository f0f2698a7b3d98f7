package workload

import (
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/sim/plan"
	"narad/sim/scenario"
)

// This file has the ways in which a test gets its runs.
//
// Any change to the engine turns each seed into another run, so a test must hold for every seed. If
// it needs a situation, it plays a scenario, or builds a plan that cannot miss it. What random
// traffic only reaches now and then belongs in TestProfilesReachTheirGoals.

// memberTopologies are those on which the services run.
var memberTopologies = []plan.Name{oneMember, threeNodes, threeReplicas}

// playing returns the options of a run that plays a scenario.
func playing(t *testing.T, text string, seed uint64) Options {
	t.Helper()
	s, err := scenario.Parse("", text)
	require.NoError(t, err)
	return Playing(&scenario.Run{Scenario: s, Seed: seed})
}

// only returns a profile whose runs have these features, those that they bring, and no others.
func only(names ...plan.Name) plan.Profile {
	p, all := plan.Profile{With: names}, features.Features()
	for i := 0; i < len(p.With); i++ {
		at := slices.IndexFunc(all, func(f plan.Feature) bool { return f.Name == p.With[i] })
		p.With = slices.Concat(p.With, all[at].Brings)
	}
	for _, f := range all {
		if !slices.Contains(p.With, f.Name) {
			p.Without = append(p.Without, f.Name)
		}
	}
	return p
}

// busy gives a plan a few seconds of dense traffic, and no strikes that could keep it from flowing.
func busy(p *plan.Plan) {
	p.Traffic, p.Think, p.Crashes = 8*time.Second, 300*time.Millisecond, 0
}

// eventful returns the options of a short run that is sure to have hundreds of calls, and a crash.
func eventful() Options {
	return Options{Record: true, force: only(engineAlone, mixedLoad), adjust: func(p *plan.Plan) {
		p.Traffic, p.Think, p.Crashes = 5*time.Second, 50*time.Millisecond, 1
		p.Producers, p.Size, p.Clients.Batch = 2, 50, 0
	}}
}

// mustRun simulates a run, which must pass.
func mustRun(t *testing.T, o Options) Result {
	t.Helper()
	r := Run(o)
	requirePassed(t, r)
	return r
}

func requirePassed(t *testing.T, r Result) {
	t.Helper()
	require.NoError(t, r.Err, "%s seed %d: %s", r.Profile, r.Seed, r.Plan)
	require.Zero(t, r.UnknownHistories, "%s seed %d: a check timed out", r.Profile, r.Seed)
}

// runSeeds runs the first seeds with these options, in parallel. Every run must pass.
func runSeeds(t *testing.T, o Options, seeds int) []Result {
	t.Helper()
	results := make([]Result, seeds)
	cores := make(chan struct{}, runtime.GOMAXPROCS(0))
	var group sync.WaitGroup
	for i := range results {
		cores <- struct{}{}
		o := o
		o.Seed = uint64(1 + i)
		group.Go(func() {
			results[i] = Run(o)
			<-cores
		})
	}
	group.Wait()
	for _, r := range results {
		requirePassed(t, r)
	}
	return results
}

// runSeedsTwice is like runSeeds, but also requires that each run repeats exactly.
func runSeedsTwice(t *testing.T, o Options, seeds int) []Result {
	t.Helper()
	first := runSeeds(t, o, seeds)
	for i, again := range runSeeds(t, o, seeds) {
		require.Equal(t, first[i].Hash, again.Hash, "%s seed %d", again.Profile, again.Seed)
	}
	return first
}
