package main

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/sim/campaign"
	"narad/sim/workload"
)

func TestFailureFlags(t *testing.T) {
	for _, bad := range [][]string{
		{"-shrink"}, {"-report", "x"}, {"-explain"}, {"-until", "3s"}, {"-neighbours", "3"}, {"-o", "x"},
		{"-seed", "1", "-plan", "x"}, {"-seed", "1", "-o", "x"}, {"-seed", "1", "-until", "-1s"}, {"-seed", "1", "-shrink", "-runs", "0"},
	} {
		_, err := parse(bad)
		require.Error(t, err, "%v", bad)
	}
	f, err := parse([]string{"-plan", "x.json", "-explain"})
	require.NoError(t, err)
	require.True(t, f.single)
}

// A plan replays the run that it was recorded from.
func TestPlanReplays(t *testing.T) {
	r := workload.Run(workload.Options{Seed: 7, Profile: workload.SparseProfile, Record: true})
	path := filepath.Join(t.TempDir(), "plan.json")
	require.NoError(t, writeCase(campaign.NewCase(workload.Options{Seed: 7, Profile: workload.SparseProfile}, r), path))
	c, err := (&flags{failure: failureFlags{plan: path}}).loadCase()
	require.NoError(t, err)
	require.NotEmpty(t, c.Choices)
	require.Equal(t, r.Hash, workload.Run(c.Options()).Hash)
}

// A passing run cannot be shrunk. The message explains this, and the exit status is exitUsage.
func TestPassingRunHasNothingToShrink(t *testing.T) {
	for _, a := range []failureFlags{
		{shrink: true, budget: time.Second, runs: 10}, {neighbours: 3},
	} {
		require.Equal(t, 2, single(flags{seed: 7, campaign: campaign.Campaign{Profile: workload.SparseProfile}, failure: a}))
	}
}

func TestStalePlanIsRefused(t *testing.T) {
	o := workload.Options{Profile: workload.SparseProfile}
	path := filepath.Join(t.TempDir(), "plan.json")
	require.NoError(t, writeCase(campaign.NewCase(o, workload.Result{Plan: "machines=9"}), path))
	_, err := (&flags{failure: failureFlags{plan: path}}).loadCase()
	require.ErrorContains(t, err, "no longer draws")
}

func TestReportIsWritten(t *testing.T) {
	path := filepath.Join(t.TempDir(), "world.html")
	require.Equal(t, 0, single(flags{seed: 7, campaign: campaign.Campaign{Profile: workload.SparseProfile}, failure: failureFlags{report: path}}))
	info, err := os.Stat(path)
	require.NoError(t, err)
	require.Positive(t, info.Size())
	require.Less(t, info.Size(), int64(5<<20))
}

func TestNoDivergence(t *testing.T) {
	require.Equal(t, "seed 7: two more runs were identical\n", divergence(7, workload.SparseProfile))
}
