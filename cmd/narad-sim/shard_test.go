package main

import (
	"encoding/xml"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"narad/sim/campaign"
	"narad/sim/model"
	"narad/sim/workload"
)

func TestShardsCoverEachSeedOnce(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := campaignID{First: 7, Seeds: rapid.IntRange(1, 100).Draw(t, "seeds")}
		s, next := shard{Of: rapid.IntRange(1, c.Seeds).Draw(t, "shards")}, c.First
		for s.Index = 1; s.Index <= s.Of; s.Index++ {
			first, seeds := s.part(c)
			require.Equal(t, next, first)
			require.InDelta(t, c.Seeds/s.Of, seeds, 1)
			next += uint64(seeds)
		}
		require.EqualValues(t, 7+c.Seeds, next)
	})
}

func TestMergeNeedsEveryShard(t *testing.T) {
	dir := t.TempDir()
	run := func(args ...string) int {
		return execute(append([]string{"--profile", "erasures", "--seeds", "3", "--out", dir}, args...))
	}
	merge := func(args ...string) int { return execute(append([]string{"merge", dir}, args...)) }
	require.Equal(t, exitUsage, merge(), "no shards")
	for _, bad := range []string{"0/2", "3/2", "1", "1/4"} {
		require.Equal(t, exitUsage, run("--shard", bad), bad)
	}
	require.Equal(t, exitOK, run("--shard", "2/2"))
	require.Equal(t, exitFailed, merge(), "shard 1 is missing")
	require.Equal(t, exitOK, run("--shard", "1/2", "--first", "9"))
	require.Equal(t, exitUsage, merge(), "another campaign")
	require.Equal(t, exitOK, run("--shard", "1/2"))
	require.Equal(t, exitOK, merge("--json", filepath.Join(dir, "report.json")))
	require.Equal(t, exitUsage, merge(dir), "each shard twice")
}

// A shard that has used up its budget is complete, unlike one that was interrupted.
func TestBudgetCompletesAShard(t *testing.T) {
	dir := t.TempDir()
	args := []string{"--profile", "generated", "--budget", "1ns", "--shard", "1/1", "--out", dir}
	require.Equal(t, exitOK, execute(args))
	require.Equal(t, exitOK, execute([]string{"merge", dir}))
	r, err := readShard(filepath.Join(dir, "shard-1-of-1.json"))
	require.NoError(t, err)
	require.Equal(t, 1, r.Seeds)
	require.Equal(t, commit(), r.Campaign.Commit)

	r.Skipped = 1
	require.NoError(t, r.writeShard(dir))
	require.Equal(t, exitFailed, execute([]string{"merge", dir}))
}

func TestVerdictSaysWhatWasNotRun(t *testing.T) {
	t.Chdir(t.TempDir())
	_, out, _ := executePrinting(t, []string{"--profile", "generated", "--budget", "1ns"})
	require.Contains(t, out, "ok    1 seed of the profile generated in ")
	require.Equal(t, "12 seeds (392 not run)", (&results{Seeds: 12, Skipped: 392}).verdict().what)
}

func TestMergeGroupsFailures(t *testing.T) {
	id, shards := campaignID{Profile: workload.ClusterProfile, First: 1, Seeds: 6}, map[int]*results{}
	for i := range 2 {
		lost := workload.Result{Seed: uint64(3*i + 1), Profile: id.Profile, Err: model.Violate("INV-02", "message <7> was lost")}
		diverged := slices.Repeat([]workload.Result{{Seed: 5, Profile: id.Profile}}, i)
		shards[i+1] = resultsOf(id, campaign.Summary{Seeds: 3, Failures: []workload.Result{lost}, Diverged: diverged})
		shards[i+1].Shard = shard{i + 1, 2}
	}
	all := mergeShards(shards)
	var out strings.Builder
	require.Equal(t, exitFailed, all.report(&out))
	for _, want := range []string{
		"2 seeds, first 1: INV-02", "replay: go run ./cmd/narad-sim -seed 1 -explain -profile cluster",
		"1 seed, first 5:", "-first 5 -twice", "FAIL  6 seeds in",
	} {
		require.Contains(t, out.String(), want)
	}

	path := filepath.Join(t.TempDir(), "report.xml")
	require.NoError(t, all.writeJUnit(path))
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	var suite struct {
		Failures []string `xml:"testcase>failure"`
	}
	require.NoError(t, xml.Unmarshal(text, &suite))
	require.Len(t, suite.Failures, 3)
	require.Contains(t, suite.Failures[0], "message <7> was lost")
}
