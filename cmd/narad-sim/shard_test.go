package main

import (
	"encoding/xml"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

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
		return execute(append([]string{"--profile", "sparse", "--seeds", "3", "--out", dir}, args...))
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

func TestMergeGroupsFailures(t *testing.T) {
	id, shards := campaignID{Profile: workload.ClusterProfile, First: 1, Seeds: 6}, map[int]*shardFile{}
	for i, ran := range []int{3, 2} {
		s := &shardFile{Campaign: id, Shard: shard{i + 1, 2}, Ran: ran}
		s.record(workload.Result{Seed: uint64(3*i + 1), Profile: id.Profile, Err: errors.New("INV-02: message <7> was lost")})
		s.record(workload.Result{Seed: uint64(3*i + 2), Profile: id.Profile, Diverged: i == 1})
		shards[i+1] = s
	}
	all := mergeShards(shards)
	var out strings.Builder
	require.Equal(t, exitFailed, all.report(&out))
	for _, want := range []string{
		"2 seeds, first 1: INV-02", "replay: go run ./cmd/narad-sim -seed 1 -profile cluster -explain",
		"1 seed, first 5:", "-first 5 -twice", "shard 2/2 ran 2 of 3 seeds",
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
	require.Len(t, suite.Failures, 4)
	require.Contains(t, suite.Failures[0], "message <7> was lost")
}
