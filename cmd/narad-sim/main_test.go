package main

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/sim/campaign"
	"narad/sim/workload"
)

func TestParse(t *testing.T) {
	f, err := parse([]string{"-seed", "0"})
	require.NoError(t, err)
	require.True(t, f.single, "seed 0 is a seed, too")
	f, err = parse(nil)
	require.NoError(t, err)
	require.False(t, f.single)
	require.GreaterOrEqual(t, f.campaign.Seeds, 200)
	for _, bad := range [][]string{{"-seeds", "0"}, {"-seed", "x"}, {"-seed", "-1"}, {"-profile", "none"}, {"surplus"}, {"-workers", "-1"}} {
		_, err := parse(bad)
		require.Error(t, err, "%v", bad)
	}
}

// A failure report ends with the command that reproduces it.
func TestFailureReproduces(t *testing.T) {
	r := workload.Result{Seed: 42, Err: errors.New("INV-02: message 7 was lost")}
	require.Equal(t, "seed 42 FAILED: INV-02: message 7 was lost\nreproduce: go run ./cmd/narad-sim -seed 42\n", failure(r, workload.NodeProfile))
	require.Contains(t, failure(r, workload.LongProfile), "-seed 42 -profile long")
}

func TestTable(t *testing.T) {
	c := campaign.Campaign{First: 1, Seeds: 3, Profile: workload.SparseProfile, Twice: true}
	s := c.Run(func(workload.Result) {})
	text := table(s, c)
	for _, part := range []string{"seeds", "3 with equal trace hashes", "times real time", "process crashes", "redeliveries"} {
		require.Contains(t, text, part)
	}
	require.NotContains(t, text, "porcupine", "the totals that follow have that count")
}

func TestTablesCountTheFaultsOfSingleNodes(t *testing.T) {
	names := workload.LocalFaultNames()
	text := strikeTable(map[string]int{workload.StrikeGoal + names[0]: 7})
	require.Regexp(t, names[0]+` +7\n`, text)
	for _, name := range names[1:] {
		require.Regexp(t, name+` +0\n`, text)
	}
}

func TestProgressStopsAtItsBudget(t *testing.T) {
	require.Equal(t, "60/60 s", newTimedProgress(time.Minute).count(75))
	require.Equal(t, "75/75 seeds", newProgress(60, "seeds").count(75), "a campaign may add seeds")
}

func TestMutantChoice(t *testing.T) {
	all, err := new(mutantFlags).selectMutants()
	require.NoError(t, err)
	var parts int
	for _, f := range []mutantFlags{{by: "sim", part: "0/2"}, {by: "sim", part: "1/2"}, {by: "test"}} {
		some, err := f.selectMutants()
		require.NoError(t, err)
		parts += len(some)
	}
	require.Equal(t, len(all), parts)
	for _, f := range []mutantFlags{{only: "no such mutant"}, {by: "luck"}, {part: "2/2"}} {
		_, err = f.selectMutants()
		require.Error(t, err)
	}
}
