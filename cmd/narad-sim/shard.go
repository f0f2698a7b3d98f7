package main

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"narad/internal/textfile"
	"narad/sim/history"
)

// shard is the value of --shard. Index counts from 1; Of is 0 without the flag.
type shard struct {
	Index int `json:"index"`
	Of    int `json:"of"`
}

func (s *shard) Type() string { return "k/n" }

func (s *shard) String() string {
	if s.Of == 0 {
		return ""
	}
	return fmt.Sprintf("%d/%d", s.Index, s.Of)
}

func (s *shard) Set(text string) error {
	k, n, _ := strings.Cut(text, "/")
	s.Index, _ = strconv.Atoi(k)
	s.Of, _ = strconv.Atoi(n)
	if !s.valid() {
		return errors.New("want k/n with 1 ≤ k ≤ n, such as 3/16")
	}
	return nil
}

func (s *shard) valid() bool { return 1 <= s.Index && s.Index <= s.Of }

// part returns the shard's range of seeds. The ranges differ in size by at most one.
func (s *shard) part(c campaignID) (first uint64, seeds int) {
	size := c.Seeds / s.Of
	extra := c.Seeds % s.Of // this many shards get one seed more
	i := s.Index - 1
	seeds = size
	if i < extra {
		seeds++
	}
	return c.First + uint64(i*size+min(i, extra)), seeds
}

// beginShard narrows the campaign to its shard, and removes that shard's previous results so that
// they cannot stand in for a run that dies.
func (f *flags) beginShard(id *campaignID) (err error) {
	f.campaign.First, f.campaign.Seeds = f.shard.part(*id)
	id.Build, err = binaryHash()
	path := f.shard.path(f.out)
	return errors.Join(err, os.MkdirAll(f.out, 0o755), os.RemoveAll(path+".json"), os.RemoveAll(path+".xml"))
}

// path returns the name of the shard's files, without an extension.
func (s *shard) path(dir string) string {
	return filepath.Join(dir, fmt.Sprintf("shard-%d-of-%d", s.Index, s.Of))
}

// writeShard writes a shard's results to dir, as JUnit XML and as JSON.
func (r results) writeShard(dir string) error {
	if r.Skipped > 0 {
		r.Problems = []string{fmt.Sprintf("shard %v ran %d of %d seeds", &r.Shard, r.Seeds, r.Seeds+r.Skipped)}
	}
	path := r.Shard.path(dir)
	return errors.Join(r.writeJUnit(path+".xml"), r.writeJSON(path+".json"))
}

// mergeFlags are the options of narad-sim merge.
type mergeFlags struct {
	json, junit string
	paths       []string
}

func (f *mergeFlags) register(set *pflag.FlagSet) {
	set.StringVar(&f.json, "json", "", "write the merged report to `file` as JSON")
	set.StringVar(&f.junit, "junit", "", "write the merged report to `file` as JUnit XML")
}

func (f *mergeFlags) validate(set *pflag.FlagSet) error {
	f.paths = set.Args()
	return nil
}

func (f *mergeFlags) run() int {
	shards, err := readShards(f.paths)
	if err != nil {
		return usageError("narad-sim merge", err)
	}
	all := mergeShards(shards)
	if f.json != "" {
		err = all.writeJSON(f.json)
	}
	if f.junit != "" {
		err = errors.Join(err, all.writeJUnit(f.junit))
	}
	if err != nil {
		return usageError("narad-sim merge", err)
	}
	return all.report(os.Stdout)
}

// readShards reads the shards of one campaign, by index. It returns at least one.
func readShards(paths []string) (map[int]*results, error) {
	shards := map[int]*results{}
	source := map[int]string{} // the path of each shard, for errors
	var first *results         // all others must belong to its campaign
	for _, root := range paths {
		err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
			if err != nil || entry.IsDir() {
				return err
			}
			// A file on the command line may have any name.
			named, _ := filepath.Match("shard-*-of-*.json", entry.Name())
			if !named && path != root {
				return nil
			}
			s, err := readShard(path)
			if err != nil {
				return err
			}

			if first == nil {
				first = s
			}
			switch {
			case s.Campaign != first.Campaign || s.Shard.Of != first.Shard.Of:
				return fmt.Errorf("%s and %s come from different campaigns or binaries",
					source[first.Shard.Index], path)
			case shards[s.Shard.Index] != nil:
				return fmt.Errorf("%s and %s are both shard %v", source[s.Shard.Index], path, &s.Shard)
			}
			shards[s.Shard.Index] = s
			source[s.Shard.Index] = path
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	if first == nil {
		return nil, fmt.Errorf("found no shard-K-of-N.json in %s", strings.Join(paths, ", "))
	}
	return shards, nil
}

// readShard reads and validates one shard's JSON file.
func readShard(path string) (*results, error) {
	text, err := textfile.ReadFile(path, maxRecordBytes)
	if err != nil {
		return nil, err
	}
	s := new(results)
	if err := textfile.UnmarshalJSON(text, s); err != nil {
		return nil, fmt.Errorf("%s is not the result of narad-sim --shard: %w", path, err)
	}
	if !s.Shard.valid() || s.Shard.Of > s.Campaign.Seeds {
		return nil, fmt.Errorf("%s is not the result of narad-sim --shard", path)
	}
	return s, nil
}

// mergeShards combines the shards of a campaign. Goals are required only of the whole, because no
// shard need reach them all.
func mergeShards(shards map[int]*results) *results {
	first := shards[slices.Min(slices.Collect(maps.Keys(shards)))]
	all := &results{Campaign: first.Campaign, Failures: []failedSeed{}, Goals: map[string]int{}}
	var promises history.Tally
	for i := 1; i <= first.Shard.Of; i++ {
		s := shards[i]
		if s == nil {
			_, seeds := (&shard{i, first.Shard.Of}).part(all.Campaign)
			all.Skipped += seeds
			all.Problems = append(all.Problems, fmt.Sprintf("shard %d/%d is missing", i, first.Shard.Of))
			continue
		}
		all.Seeds += s.Seeds
		all.Skipped += s.Skipped
		all.Seconds = max(all.Seconds, s.Seconds) // shards run in parallel
		all.Failures = append(all.Failures, s.Failures...)
		all.Problems = append(all.Problems, s.Problems...)
		all.totals.add(s.totals)
		all.Allowed.Add(s.Allowed)
		promises.Add(s.tally())
		for goal, count := range s.Goals { // order-free: sums
			all.Goals[goal] += count
		}
	}
	all.setTally(promises)
	all.sortFailures()
	all.requireGoals()
	return all
}

// report prints merged results, and returns the exit status.
func (r *results) report(to io.Writer) int {
	r.writeFailures(to)
	r.writeTotals(to)
	v := r.verdict()
	if len(v.failures) == 0 {
		fmt.Fprint(to, r.tally())
	}
	return v.write(to)
}
