package scenario_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/sim/cost"
	"narad/sim/scenario"
	"narad/sim/workload"
)

// measure returns the costs of one seed, and checks that measuring has not changed the run.
func measure(t *testing.T, text string) func(cost.Figure) float64 {
	t.Helper()
	s, err := scenario.Parse("f", strings.ReplaceAll(text, "; ", "\n"))
	require.NoError(t, err)
	r := &scenario.Run{Scenario: s, Seed: 1}
	plain := workload.Run(workload.Playing(r))
	r.Measures = true
	require.Equal(t, plain.Hash, workload.Run(workload.Playing(r)).Hash)
	require.Empty(t, r.Failures())
	return func(f cost.Figure) float64 {
		require.Contains(t, r.Costs, cost.Part{Figure: f})
		return r.Costs[cost.Part{Figure: f}]
	}
}

func TestAckIsAtRiskUntilItIsSynced(t *testing.T) {
	for _, kind := range []string{"", "--tracked", "--ordered"} {
		got := measure(t, "storage --commit-interval 500ms; topic t --partitions 4 "+kind+"; load t 2s --rate 50 --keys 100")
		require.Equal(t, 100.0, got(cost.Jobs))
		require.InDelta(t, 500, got(cost.TimeAtRisk), 200, kind)
		require.Zero(t, got(cost.Duplicates))
	}
}

// No sync follows the ack, so only the fault says when to look.
func TestAckIsAtRiskUntilTheProcessEnds(t *testing.T) {
	const acked = "storage --commit-interval 1m; topic t; produce t a; consume t; sleep 1s; ack a; "
	for _, end := range []string{"sleep 1s", "sleep 1s; power-loss", "sleep 1s; crash; restart"} {
		require.InDelta(t, 1000, measure(t, acked+end)(cost.TimeAtRisk), 50, end)
	}
}

func TestStoredLeavesOutTheReserve(t *testing.T) {
	require.Less(t, measure(t, "topic t; produce t a; sleep 2s")(cost.Stored), 100.0)
}

func TestDiskSetsTheLatency(t *testing.T) {
	const load = "; topic t; load t 1s --rate 10"
	// A new WAL file grows, so each sync also writes the journal.
	require.InDelta(t, 61, measure(t, "disk --latency 20ms"+load)(cost.ProduceP50), 2)
	require.Greater(t, measure(t, "disk --iops 100"+load+"0")(cost.ProduceP50), 30.0)
	require.Greater(t, measure(t, "disk --throughput 1000000"+load+" --size 100000")(cost.ProduceP50), 80.0)
}

func TestLoadGoesOnThroughFaults(t *testing.T) {
	got := measure(t, "topic t --partitions 8; load t 3s --batch 5 &; expect ok; sleep 1s; power-loss; sleep 1s; restart")
	require.InDelta(t, 200, got(cost.Jobs), 25)
	require.Positive(t, got(cost.UndoneAcks))

	got = measure(t, "nodes 3; topic t --replicas 3; load t 2s --rate 20 &; sleep 1s; crash owner")
	require.GreaterOrEqual(t, got(cost.Jobs), 15.0)
	require.Empty(t, findings(t, "topic t --ordered --partitions 2; load t 1s --rate 5 --keys 2 --consumers 0; drain t", 1))
}

func TestSettingReplacesAFlag(t *testing.T) {
	parse := func(arg string) *scenario.Scenario {
		settings, err := scenario.ParseSettings(arg)
		require.NoError(t, err)
		require.Equal(t, arg, settings[0].String())
		s, err := scenario.ParseWith("f", "storage --commit-interval 2s\ntopic t --backoff 1s\nload t 1s", settings[0])
		require.NoError(t, err)
		return s
	}
	require.Equal(t, "3s", parse("commit-interval=3s").Storage.CommitInterval.String())
	require.Equal(t, 500, parse("iops=500").Disk.IOPS)
	require.Len(t, parse("backoff=5s").Topics[0].Spec.Backoff, 1)
	require.Equal(t, 7, parse("load.rate=7").Steps[1].Jobs())
}
