package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"runtime/pprof"
	"slices"
	"strings"
	"time"

	"narad/sim/campaign"
	"narad/sim/report"
	"narad/sim/workload"
)

// memoryPerWorker is each worker's share of the soft memory limit. The largest runs keep about half
// of that alive.
const memoryPerWorker = 384 << 20

// tuneGC trades memory for fewer collections, because most runs have a small live heap and produce
// a lot of garbage. The limit takes that back for the few that have a large one. GOGC and
// GOMEMLIMIT take precedence.
func tuneGC(workers int) {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400)
	}
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(int64(max(workers, 2)) * memoryPerWorker)
	}
}

// runCampaign runs many seeds and returns the exit status.
func runCampaign(f flags) int {
	c := &f.campaign
	if f.revision != "" {
		var err error
		if f.diff, err = readDiff(f.revision); err != nil {
			return cannotRun(fmt.Errorf("--diff: %w", err))
		}
		c.Change = f.diff.Simulated
	}
	tuneGC(workers(*c))
	if f.cpu != "" {
		stop, err := profileCPU(f.cpu)
		if err != nil {
			return cannotRun(err)
		}
		defer stop()
	}

	var j *journal // its methods accept nil
	if f.resume != "" {
		var err error
		if j, err = openJournal(f.resume, *c); err != nil {
			return usageError("narad-sim", err)
		}
		defer j.close()
		c.Passed = j.passed
	}
	id := campaignID{
		Commit: commit(), Profile: c.Profile, First: c.First, Seeds: c.Seeds, Twice: c.Twice,
		Goals: goalsRequired(f.goals, *c), Allow: c.Allow.String(),
	}
	if f.shard.Of > 0 {
		if err := f.beginShard(&id); err != nil {
			return usageError("narad-sim", err)
		}
	} else if f.goals == goalsAuto && id.Goals && !f.hashes {
		// Hashes and shards are compared with those of other runs, so their seeds are fixed.
		c.Covered = func(reached map[string]int) bool { return len(missedGoals(reached, scopeOf(*c))) == 0 }
	}

	s, hashes := f.runSeeds(j)
	r := resultsOf(id, s)
	r.Shard, r.Diff = f.shard, f.diff
	r.Seeds += c.Earlier()
	if !s.OutOfTime {
		r.Skipped = max(c.Runs()-r.Seeds, 0)
	}
	if f.out != "" && !s.Stopped {
		f.explainGroups(r)
	}
	if f.shard.Of == 0 {
		r.requireGoals()
		if f.goals != goalsIgnore && playsAllErasures(*c) {
			r.requireErasures()
		}
	} else if err := r.writeShard(f.out); err != nil {
		return cannotRun(err)
	}
	return f.summarize(r, s, hashes)
}

// runSeeds runs the campaign until it ends or is interrupted. With --hashes, it also returns a line
// for each seed.
func (f *flags) runSeeds(j *journal) (_ campaign.Summary, hashes []string) {
	c, start := f.campaign, time.Now()
	var p *progress
	switch {
	case f.json || f.hashes:
	case c.Budget > 0:
		p = newTimedProgress(c.Budget)
	default:
		p = newProgress(c.Runs()-c.Earlier(), "seeds")
	}
	defer p.clear()
	ctx, stop := untilInterrupt()
	defer stop()
	c.Stop = ctx.Done()

	var done, failed int
	s := c.Run(func(r workload.Result) {
		j.record(r)
		if f.hashes {
			hashes = append(hashes, fmt.Sprintf("%8d %016x", r.Seed, r.Hash))
		}
		if r.Err != nil {
			failed++
			p.clear()
			fmt.Fprint(os.Stderr, failure(r, r.Profile))
		}
		if done++; c.Budget > 0 {
			p.set(int(time.Since(start).Seconds()), "%d seeds, %d failed", done, failed)
		} else {
			p.set(done, "%d failed", failed)
		}
	})
	return s, hashes
}

// maxStories bounds the groups that are explained. More than that have one cause after all.
const maxStories = 10

// explainGroups gives the first seed of each group of failures its story and its report.
func (f *flags) explainGroups(r *results) {
	groups := r.groups()
	for _, group := range groups[:min(len(groups), maxStories)] {
		first := group[0]
		step("explaining seed %d", first.Seed)
		if err := f.explainSeed(first); err != nil { // the verdict stands without the files
			fmt.Fprintln(os.Stderr, "narad-sim:", err)
		}
	}
}

// explainSeed runs a seed again, and writes its story and its report to the --out directory.
func (f *flags) explainSeed(failed *failedSeed) error {
	switch failed.Kind {
	case campaign.Undecided:
		return nil
	case campaign.Nondeterminism:
		failed.Story = divergence(failed.Seed, failed.Profile)
		return nil
	}
	o := f.campaign.Options(failed.Profile, failed.Seed)
	c := campaign.NewCase(o, workload.Result{})
	c.Commit = commit()
	recording := report.Record(c, o)
	var story strings.Builder
	if o.Profile.PlaysScenarios() {
		fmt.Fprintln(&story, o.Profile.Scenario(o.Seed))
	}
	recording.Explain(&story)
	failed.Story = story.String()

	stem := filepath.Join(f.out, fmt.Sprintf("%s-%d", o.Profile, o.Seed))
	text := fmt.Sprintf("commit %s\nreplay %s\n\n%s", c.Commit, failed.Replay, failed.Story)
	if err := errors.Join(
		os.MkdirAll(f.out, 0o755),
		os.WriteFile(stem+".txt", []byte(text), 0o644),
		writeFileWith(stem+".html", recording.HTML),
	); err != nil {
		return err
	}
	failed.Report = stem + ".html"
	return nil
}

// summarize prints the result of a campaign and returns the exit status.
func (f *flags) summarize(r *results, s campaign.Summary, hashes []string) int {
	v := r.verdict()
	v.interrupted = s.Stopped
	if s.OutOfTime { // a short budget is easily taken for a short sample of all profiles
		v.what += " of the profile " + string(f.campaign.Profile)
	}
	switch {
	case f.json:
		json.NewEncoder(os.Stdout).Encode(r)
		return v.write(os.Stderr) // standard output is for programs to read
	case f.hashes:
		slices.Sort(hashes) // runs finish in any order
		fmt.Println(strings.Join(hashes, "\n"))
		return v.write(os.Stderr)
	case f.tables:
		fmt.Print(
			table(s, f.campaign),
			goalTable(s.Total.Goals, scopeOf(f.campaign)),
			usageTable(s.Total.Goals),
			faultTable(s.Total.Stats),
			pointTable(s.Total.Stats),
			waiverTable(s.Total),
			strikeTable(s.Total.Goals),
			workloadTable(s),
			pairTable(s),
			"\n")
	}
	r.writeFailures(os.Stdout)
	r.writeTotals(os.Stdout)
	if len(v.failures) == 0 {
		fmt.Print(judgedTables(s.Total, f.tables))
	}
	return v.write(os.Stdout)
}

// profileCPU writes a CPU profile to a file until stop is called.
func profileCPU(path string) (stop func(), err error) {
	out, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	if err := pprof.StartCPUProfile(out); err != nil {
		return nil, errors.Join(err, out.Close())
	}
	return func() {
		pprof.StopCPUProfile()
		if err := out.Close(); err != nil {
			fmt.Fprintln(os.Stderr, "narad-sim:", err)
		}
	}, nil
}
