package main

import (
	"cmp"
	"encoding/json"
	"encoding/xml"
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
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/pflag"

	"narad/internal/textfile"
	"narad/sim/campaign"
	"narad/sim/check"
	"narad/sim/history"
	"narad/sim/workload"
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

// campaignID is what all the shards of a campaign have in common.
type campaignID struct {
	Build   string           `json:"build"` // hash of the binary, on which a seed's run depends
	Profile workload.Profile `json:"profile"`
	First   uint64           `json:"first"`
	Seeds   int              `json:"seeds"`
	Twice   bool             `json:"twice"`
	Goals   bool             `json:"require_goals"`
}

// shardFile is the JSON result of one shard, or of a merged campaign.
type shardFile struct {
	Campaign campaignID     `json:"campaign"`
	Shard    shard          `json:"shard,omitzero"`
	Ran      int            `json:"seeds_run"`
	Seconds  float64        `json:"real_seconds"`
	Failures []shardFailure `json:"failures"`
	Goals    map[string]int `json:"goals"`
	Promises history.Tally  `json:"promises"`
	Checks   check.Counts   `json:"checks"`
	// Problems lists the failures of a merged campaign that belong to no seed.
	Problems []string `json:"problems,omitempty"`
}

type shardFailure struct {
	Seed   uint64 `json:"seed"`
	Group  string `json:"group"` // equal for failures that probably have one cause
	Error  string `json:"error"`
	Replay string `json:"replay"`
}

// beginShard narrows the campaign to its shard, and removes that shard's previous results so that
// they cannot stand in for a run that dies.
func (f *flags) beginShard() (*shardFile, error) {
	build, err := binaryHash()
	c := &f.campaign
	s := &shardFile{
		Campaign: campaignID{
			Build:   build,
			Profile: c.Profile,
			First:   c.First,
			Seeds:   c.Seeds,
			Twice:   c.Twice,
			Goals:   goalsRequired(f.goals, *c),
		},
		Shard:    f.shard,
		Failures: []shardFailure{}, // [] rather than null
	}
	c.First, c.Seeds = f.shard.part(s.Campaign)
	return s, errors.Join(err,
		os.MkdirAll(f.out, 0o755),
		os.RemoveAll(s.path(f.out)+".json"),
		os.RemoveAll(s.path(f.out)+".xml"))
}

// path returns the name of the shard's files, without an extension.
func (s *shardFile) path(dir string) string {
	return filepath.Join(dir, fmt.Sprintf("shard-%d-of-%d", s.Shard.Index, s.Shard.Of))
}

// record adds a run's result. Like write, it does nothing on a nil file.
func (s *shardFile) record(r workload.Result) {
	if s == nil {
		return
	}
	f := shardFailure{Seed: r.Seed, Replay: reproduce(r.Seed, r.Profile)}
	switch {
	case r.Err != nil:
		f.Group = campaign.Fingerprint(r.Err)
		f.Error = r.Err.Error()
		f.Replay += " -explain"
	case r.Diverged:
		f.Group = "nondeterminism"
		f.Error = "two runs of the seed had different trace hashes"
		f.Replay = reproduceIn(fmt.Sprintf("-seeds 1 -first %d -twice", r.Seed), r.Profile)
	case r.UnknownHistories > 0:
		f.Group = "history check timed out"
		f.Error = "a linearizability check timed out"
	default:
		return
	}
	s.Failures = append(s.Failures, f)
}

// write completes the results from the summary, and writes them to dir as JUnit XML and JSON.
func (s *shardFile) write(dir string, sum campaign.Summary) error {
	if s == nil {
		return nil
	}
	s.Ran = sum.Seeds
	s.Seconds = sum.Real.Seconds()
	s.Goals = sum.Total.Goals
	s.Promises, s.Checks = sum.Total.Promises, sum.Total.Checks
	s.Problems = s.incomplete()
	return errors.Join(s.writeJUnit(s.path(dir)+".xml"), s.writeJSON(s.path(dir)+".json"))
}

// incomplete returns a problem if the shard did not run all its seeds.
func (s *shardFile) incomplete() []string {
	if _, seeds := s.Shard.part(s.Campaign); s.Ran != seeds {
		return []string{fmt.Sprintf("shard %v ran %d of %d seeds", &s.Shard, s.Ran, seeds)}
	}
	return nil
}

func (s *shardFile) writeJSON(path string) error {
	text, err := json.MarshalIndent(s, "", "  ")
	return errors.Join(err, os.WriteFile(path, append(text, '\n'), 0o644))
}

// writeJUnit writes one test case for each failure and one for all the seeds that passed, because
// CI systems cope badly with a million cases.
func (s *shardFile) writeJUnit(path string) error {
	type failure struct {
		Message string `xml:"message,attr"`
		Text    string `xml:",chardata"`
	}
	type testCase struct {
		Class   string   `xml:"classname,attr"`
		Name    string   `xml:"name,attr"`
		Failure *failure `xml:"failure"`
	}
	type testSuite struct {
		XMLName  xml.Name   `xml:"testsuite"`
		Name     string     `xml:"name,attr"`
		Tests    int        `xml:"tests,attr"`
		Failures int        `xml:"failures,attr"`
		Time     float64    `xml:"time,attr"`
		Cases    []testCase `xml:"testcase"`
	}

	class := "narad-sim." + string(s.Campaign.Profile)
	passed := s.Ran - len(s.Failures)
	cases := []testCase{{Class: class, Name: english.Plural(passed, "passing seed", "")}}
	for _, f := range s.Failures {
		cases = append(cases, testCase{
			Class:   class,
			Name:    fmt.Sprint("seed ", f.Seed),
			Failure: &failure{Message: f.Group, Text: f.Error + "\n\n" + f.Replay},
		})
	}
	for _, p := range s.Problems {
		cases = append(cases, testCase{Class: class, Name: p, Failure: &failure{Message: p}})
	}

	suite := testSuite{
		Name:     strings.TrimSpace(class + " " + s.Shard.String()),
		Tests:    len(cases),
		Failures: len(cases) - 1, // all but the case for the passing seeds
		Time:     s.Seconds,
		Cases:    cases,
	}
	text, err := xml.MarshalIndent(suite, "", "  ")
	return errors.Join(err, os.WriteFile(path, fmt.Appendf(nil, "%s%s\n", xml.Header, text), 0o644))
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
func readShards(paths []string) (map[int]*shardFile, error) {
	shards := map[int]*shardFile{}
	source := map[int]string{} // the path of each shard, for errors
	var first *shardFile       // all others must belong to its campaign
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
func readShard(path string) (*shardFile, error) {
	text, err := textfile.ReadFile(path, maxRecordBytes)
	if err != nil {
		return nil, err
	}
	s := new(shardFile)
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
func mergeShards(shards map[int]*shardFile) *shardFile {
	first := shards[slices.Min(slices.Collect(maps.Keys(shards)))]
	all := &shardFile{Campaign: first.Campaign, Failures: []shardFailure{}, Goals: map[string]int{}}
	for i := 1; i <= first.Shard.Of; i++ {
		s := shards[i]
		if s == nil {
			all.Problems = append(all.Problems, fmt.Sprintf("shard %d/%d is missing", i, first.Shard.Of))
			continue
		}
		all.Ran += s.Ran
		all.Seconds = max(all.Seconds, s.Seconds) // shards run in parallel
		all.Failures = append(all.Failures, s.Failures...)
		all.Problems = append(all.Problems, s.incomplete()...)
		all.Promises.Add(s.Promises)
		all.Checks.Add(s.Checks)
		for goal, count := range s.Goals { // order-free: sums
			all.Goals[goal] += count
		}
	}

	// An incomplete campaign is expected to miss goals, so it reports only what is incomplete.
	scope := scopeOf(campaign.Campaign{Profile: all.Campaign.Profile})
	missed := missedGoals(all.Goals, scope)
	if all.Campaign.Goals && len(all.Problems) == 0 && len(missed) > 0 {
		all.Problems = append(all.Problems, "goals never reached: "+strings.Join(missed, ", "))
	}
	slices.SortFunc(all.Failures, func(a, b shardFailure) int { return cmp.Compare(a.Seed, b.Seed) })
	return all
}

// report prints the failures by group, the most frequent first, and returns the exit status.
func (s *shardFile) report(to io.Writer) int {
	byGroup := map[string][]shardFailure{}
	for _, f := range s.Failures {
		byGroup[f.Group] = append(byGroup[f.Group], f)
	}

	v := verdict{
		what:     fmt.Sprintf("%d of %d seeds", s.Ran, s.Campaign.Seeds),
		took:     time.Duration(s.Seconds * float64(time.Second)),
		failures: s.Problems,
	}
	groups := slices.SortedFunc(maps.Values(byGroup), func(a, b []shardFailure) int {
		return cmp.Or(len(b)-len(a), cmp.Compare(a[0].Seed, b[0].Seed))
	})
	for _, group := range groups {
		f := group[0]
		seeds := english.Plural(len(group), "seed", "")
		text, _, _ := strings.Cut(f.Error, "\n")
		fmt.Fprintf(to, "%s, first %d: %s\n  replay: %s\n", seeds, f.Seed, text, f.Replay)
		v.fail(f.Replay, kindOf(errors.New(f.Error))+" in "+seeds)
	}
	if len(v.failures) == 0 {
		fmt.Fprint(to, s.Promises)
	}
	return v.write(to)
}
