package main

import (
	"errors"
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
	c := campaign.Campaign{First: 1, Seeds: 300, Profile: workload.NodeProfile}
	s := campaign.Summary{Seeds: 300, Real: 11230 * time.Millisecond}
	text, code := render(campaignVerdict(s, c, nil))
	require.Equal(t, "ok    300 seeds in 11.2s\n", text)
	require.Equal(t, exitOK, code)

	s.Failures = []workload.Result{
		{Seed: 13, Profile: c.Profile, Err: &model.Violation{Invariant: "INV-02", Detail: "record 592 was lost"}},
		{Seed: 7, Profile: c.Profile, Err: errors.New("n1: INV-07: offset 3 leased")},
		{Seed: 99, Profile: c.Profile, Err: &model.Violation{Invariant: "INV-02", Detail: "record 3 was lost"}},
	}
	text, code = render(campaignVerdict(s, c, nil))
	require.Equal(t, "FAIL  300 seeds in 11.2s: INV-02 in 2 seeds, INV-07 in 1 seed\nnext  go run ./cmd/narad-sim -seed 13 -explain\n", text)
	require.Equal(t, exitFailed, code)

	s.Failures, s.Diverged = nil, []workload.Result{{Seed: 5, Profile: c.Profile}}
	text, _ = render(campaignVerdict(s, c, []string{"S-01"}))
	require.Equal(t, "FAIL  300 seeds in 11.2s: nondeterminism in 1 seed, 1 goal never reached: S-01\nnext  go run ./cmd/narad-sim -seeds 1 -first 5 -twice\n", text)

	s.Diverged, s.Seeds, s.Stopped = nil, 120, true
	text, code = render(campaignVerdict(s, c, nil))
	require.Equal(t, "stopped  120 of 300 seeds in 11.2s: nothing failed so far\n", text)
	require.Equal(t, exitInterrupted, code)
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
		c := campaign.Campaign{First: 1, Seeds: 2, Workers: 1, Profile: workload.SparseProfile}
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

func TestProfileLines(t *testing.T) {
	text := profileLines(map[workload.Profile]int{workload.NodeProfile: 3, workload.ReplicasProfile: 1})
	ran, skipped, _ := strings.Cut(text, "\n")
	require.Equal(t, "seeds by profile: node 3, replicas 1", ran)
	require.Contains(t, skipped, "profiles that did not run: cluster, generated, enumerated, tracked,")
	require.NotContains(t, skipped, " replicas")
}
