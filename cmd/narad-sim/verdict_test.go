package main

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/sim/campaign"
	"narad/sim/model"
	"narad/sim/mutants"
	"narad/sim/workload"
)

// render returns a verdict's text and exit status.
func render(v verdict) (string, int) {
	var b strings.Builder
	code := v.write(&b)
	return b.String(), code
}

// A campaign's summary shows ok or FAIL, the seed count, the violated invariants and the command to
// run next.
func TestCampaignVerdict(t *testing.T) {
	s := campaign.Summary{Seeds: 300, Real: 11230 * time.Millisecond}
	text, code := render(resultsOf(campaignID{}, s).verdict())
	require.Equal(t, "ok    300 seeds in 11.2s\n", text)
	require.Equal(t, exitOK, code)

	failed := func(seed uint64, rule string) workload.Result {
		err := &model.Violation{Invariant: rule, Check: "check/x"}
		return workload.Result{Seed: seed, Profile: workload.NodeProfile, Err: err}
	}
	s.Failures = []workload.Result{failed(99, "INV-02"), failed(7, "INV-07"), failed(13, "INV-02")}
	text, code = render(resultsOf(campaignID{}, s).verdict())
	require.Equal(t, "promise     BROKEN: INV-02; INV-07\n"+
		"durability  not judged after the failure\ndesign      not judged after the failure\n"+
		"FAIL  300 seeds in 11.2s: INV-02 (check/x) in 2 seeds, INV-07 (check/x) in 1 seed\n"+
		"next  go run ./cmd/narad-sim -seed 13 -explain\n", text)
	require.Equal(t, exitFailed, code)

	s.Failures = nil
	r := resultsOf(campaignID{Goals: true}, s)
	r.requireGoals()
	text, _ = render(r.verdict())
	require.Contains(t, text, "goals never reached: ")
}

// Only the first seed of each group is run again for its story and its report.
func TestFirstSeedOfAGroupIsExplained(t *testing.T) {
	var s campaign.Summary
	for _, seed := range []uint64{2, 1} {
		s.Failures = append(s.Failures,
			workload.Result{Seed: seed, Profile: workload.GeneratedProfile, Err: model.Violate("INV-02", "lost")})
	}
	f, r := flags{out: t.TempDir()}, resultsOf(campaignID{}, s)
	f.explainGroups(r)
	require.NotEmpty(t, r.Failures[0].Story)
	require.FileExists(t, r.Failures[0].Report)
	require.FileExists(t, filepath.Join(f.out, "generated-1.txt"))
	require.Empty(t, r.Failures[1].Story)
}

func TestUndecidedSeedFails(t *testing.T) {
	var r workload.Result
	r.UnknownHistories = 1
	v := verdict{what: "seed 7", took: time.Second}
	v.failIfUndecided(r)
	text, code := render(v)
	require.Equal(t, "FAIL  seed 7 in 1s: history check timed out\n", text)
	require.Equal(t, exitFailed, code)
}

// An interrupted campaign returns its results so far, without waiting for the runs in progress.
func TestCampaignStops(t *testing.T) {
	stop := make(chan struct{})
	c := campaign.Campaign{First: 1, Seeds: 1 << 40, Workers: 2, Profile: workload.SparseProfile, Stop: stop}
	seen := 0
	s := c.Run(func(workload.Result) {
		if seen++; seen == 3 {
			close(stop)
		}
	})
	require.True(t, s.Stopped)
	require.Equal(t, seen, s.Seeds)
}

func TestCampaignGoesOnUntilCovered(t *testing.T) {
	run := func(covered func(seen int) bool) (seeds []uint64) {
		c := campaign.Campaign{First: 1, Seeds: 2, Workers: 1, Profile: workload.ErasuresProfile}
		c.Covered = func(map[string]int) bool { return covered(len(seeds)) }
		s := c.Run(func(r workload.Result) { seeds = append(seeds, r.Seed) })
		require.Equal(t, len(seeds)-c.Seeds, s.Extra)
		return seeds
	}
	require.Equal(t, []uint64{1, 2}, run(func(int) bool { return true }))
	require.Equal(t, []uint64{1, 2, 3, 4}, run(func(seen int) bool { return seen >= 4 }))
	require.Len(t, run(func(int) bool { return false }), 8, "an unreachable goal ends the search")
}

func TestMutantVerdict(t *testing.T) {
	text, code := render(mutantVerdict([]mutants.Outcome{{Name: "a", Caught: true}, {Name: "b"}}, 2))
	require.Equal(t, "FAIL  1 of 2 mutants caught in 0s: b survived\nnext  go run ./cmd/narad-sim mutants -only b\n", text)
	require.Equal(t, exitFailed, code)
}
