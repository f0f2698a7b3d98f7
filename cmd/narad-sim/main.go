// Command narad-sim runs real engines in a deterministic simulator that injects crashes, power
// losses, stalls and restarts, and checks their behaviour.
//
//	narad-sim             run the node profile and a sample of the others, on all cores
//	narad-sim --seed 42   replay one seed with its event log
//	narad-sim --mutant M  plant a known bug, then find, shrink and explain it
//	narad-sim --allow R   judge a changed engine: count the violations of R, and go on
//	narad-sim run FILE    play a scenario file, or a directory of them
//	narad-sim points      list the points at which a scenario can aim a fault
//	narad-sim check       test a running deployment, or judge a recorded history
//	narad-sim merge DIR   combine the results of a campaign that ran with --shard
//	narad-sim crash       crash-test any program
//	narad-sim mutants     inject known bugs and report which check catches each
//	narad-sim mutate      drop each condition in turn, and report what no check notices
//	narad-sim torture     kill real servers under client load
//
// See "narad-sim --help" and docs/internals/simulator.md for shrinking and explaining failures.
// Flags may be written with one dash or two.
//
// Every command ends with a verdict, such as ok or FAIL, and after a failure the command to run
// next. Ctrl-C prints the results so far. The exit status is 0 on success, 1 after a violation, 2
// for a usage error, and 130 if the command was interrupted before any violation.
package main

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"narad/sim/campaign"
	"narad/sim/mutants"
	"narad/sim/report"
	"narad/sim/workload"
)

// defaultSeeds is the number of seeds run by default. The README promises at least 200 seeds within
// two minutes on two cores.
const defaultSeeds = 250

// budgetSeeds replaces defaultSeeds in a campaign with a budget. It is the range that shards
// divide.
const budgetSeeds = 1_000_000

func main() { os.Exit(execute(os.Args[1:])) }

// flags are the options of the root command.
type flags struct {
	campaign campaign.Campaign
	seed     uint64
	single   bool // --seed or --plan: one run instead of a campaign
	quiet    bool
	json     bool
	hashes   bool
	tables   bool
	cpu      string // --cpuprofile
	goals    string
	revision string // of --diff
	diff     *diff  // nil without --diff
	resume   string
	shard    shard
	out      string
	failure  failureFlags

	mutantName string
	mutant     mutants.Mutant // zero without --mutant
	forward    []string       // the flags to pass on to the mutated binary
	hunt       bool           // --mutant without --seed or --plan
	searched   time.Duration  // the time that the hunt took to find the seed
}

func (f *flags) register(set *pflag.FlagSet) {
	set.StringVar((*string)(&f.campaign.Profile), "profile", string(workload.NodeProfile),
		"workload profile; see the list above")
	set.StringVar(&f.mutantName, "mutant", "",
		"plant the bug `name`; without --seed or --plan, also find, shrink and explain it")
	set.IntVar(&f.campaign.Seeds, "seeds", defaultSeeds, "number of seeds to run")
	set.Uint64Var(&f.campaign.First, "first", 1, "first seed")
	set.IntVar(&f.campaign.Workers, "workers", 0, "seeds to run in parallel (default: all cores)")
	set.BoolVar(&f.campaign.Twice, "twice", false, "run every seed twice and compare the trace hashes")
	set.BoolVar(&f.campaign.FailFast, "failfast", false, "start no new seeds after the first failure")
	set.BoolVar(&f.hashes, "hashes", false, "print only each seed and its trace hash")
	set.BoolVar(&f.json, "json", false, "print the summary as JSON")
	set.BoolVar(&f.tables, "tables", false,
		"print all statistics: totals, invariants, waivers, coverage goals, faults and named points")
	set.StringVar(&f.goals, "goals", goalsAuto,
		"fail on unreached coverage goals: auto (for the default seeds), require or ignore")
	set.StringVar(&f.cpu, "cpuprofile", "", "write a CPU profile of the campaign to `file`")
	set.StringVar(&f.resume, "resume", "", "record passing seeds in `file`, and skip those already there")
	set.Var(&f.shard, "shard",
		"run part `k/n` of the seeds, for k from 1 to n, and write JSON and JUnit XML for narad-sim merge")
	set.StringVar(&f.out, "out", "",
		"`directory` for the stories and reports of failures, and for a shard's results "+
			`(default "failures", or "shards" with --shard; none with --json or --hashes)`)
	registerAllow(set)
	set.Var(singleString{&f.revision}, "diff",
		"reach the goals of the packages changed since the git `revision`, or say which were not reached")
	set.Uint64Var(&f.seed, "seed", 0, "replay a single seed with its event log")
	set.BoolVar(&f.quiet, "quiet", false, "with --seed: omit the event log")
	f.failure.register(set)
}

func (f *flags) validate(set *pflag.FlagSet) error {
	if set.Changed("mutant") {
		if err := f.selectMutant(set); err != nil {
			return err
		}
	}
	if !set.Changed("budget") && !f.hunt {
		f.failure.budget = shrinkBudget
	}
	if err := f.failure.check(set.Changed("seed") || f.hunt); err != nil {
		return err
	}
	f.single = set.Changed("seed") || f.failure.plan != ""
	if f.campaign.Profile == workload.EnumeratedProfile && !set.Changed("seeds") {
		f.campaign.Seeds = workload.Situations()
	}
	if set.Changed("budget") && !f.single && !f.hunt {
		f.campaign.Budget = f.failure.budget
		if !set.Changed("seeds") && f.campaign.Profile != workload.EnumeratedProfile {
			f.campaign.Seeds = budgetSeeds
		}
		if f.goals == goalsAuto { // the machine's speed must not decide the verdict
			f.goals = goalsIgnore
		}
	}
	// The goals are situations of today's design, which another need not have.
	if f.campaign.Allow = allowed; len(allowed) > 0 && f.goals == goalsAuto {
		f.goals = goalsIgnore
	}
	switch {
	case f.out != "":
	case f.shard.Of > 0:
		f.out = "shards"
	case !f.json && !f.hashes:
		f.out = "failures"
	}
	// Other profiles are sampled only if the user has not chosen what to run.
	choosesRuns := []string{"profile", "seeds", "first", "shard", "resume", "hashes", "budget"}
	f.campaign.Sample = !slices.ContainsFunc(choosesRuns, set.Changed)

	switch {
	case f.shard.Of > 0 && (f.single || f.resume != "" || f.hashes):
		return errors.New("--shard cannot be combined with --seed, --plan, --resume or --hashes")
	case f.shard.Of > f.campaign.Seeds:
		return fmt.Errorf("%d seeds cannot fill %d shards", f.campaign.Seeds, f.shard.Of)
	case (f.single || f.hunt) && set.Changed("out"):
		return errors.New("--out is for a campaign, not for --seed, --plan or --mutant")
	case f.revision != "" && (f.single || f.hunt || f.shard.Of > 0 || f.resume != ""):
		return errors.New("--diff cannot be combined with --seed, --plan, --mutant, --shard or --resume")
	case f.campaign.Seeds < 1 || f.campaign.Workers < 0:
		return errors.New("--seeds must be at least 1, and --workers must not be negative")
	case f.goals != goalsAuto && f.goals != goalsRequire && f.goals != goalsIgnore:
		return fmt.Errorf("--goals must be %s, %s or %s, not %q", goalsAuto, goalsRequire, goalsIgnore, f.goals)
	case !slices.Contains(workload.Profiles(), f.campaign.Profile):
		return fmt.Errorf("unknown profile %q; choose from:%s", f.campaign.Profile, profileHelp())
	}
	return nil
}

func (f *flags) run() int {
	switch {
	case f.mutant.Name != planted:
		// The mutated binary gets the same flags. There the names are equal, so it does the work.
		return runMutated(f.mutant, f.forward)
	case f.hunt:
		return hunt(*f)
	case f.single:
		return single(*f)
	}
	return runCampaign(*f)
}

// replay runs one case and prints its event log to standard output.
func replay(f flags, c campaign.Case) int {
	out := bufio.NewWriterSize(os.Stdout, 1<<20)
	o := c.Options()
	if !f.quiet {
		o.Log = out
	}
	start := time.Now()
	r := workload.Run(o)
	r.Real = time.Since(start)
	fmt.Fprintf(out, "\nseed %d, hash %016x, %v simulated in %v, %d steps\n",
		r.Seed, r.Hash, r.Simulated.Round(time.Millisecond), r.Real.Round(time.Millisecond), r.Stats.Steps)
	v := verdict{what: fmt.Sprintf("seed %d", r.Seed), took: r.Real}
	v.classes.add(r.Allowed, r.Err)
	if r.Err != nil {
		v.fail(f.replayLine()+" -explain", r.Err.Error())
	} else {
		if c.Error != "" {
			fmt.Fprintln(out, "note: any change to the code can make a plan miss its bug; search seeds too")
		}
		fmt.Fprint(out, judgedTables(r, f.tables))
		v.failIfUndecided(r)
	}
	code := v.write(out)
	if err := out.Flush(); err != nil {
		return cannotRun(err)
	}
	return code
}

// replayLine returns the command that replays the selected seed or plan.
func (f *flags) replayLine() string {
	if f.failure.plan != "" {
		return replayPlan(f.failure.plan)
	}
	return reproduce(f.seed, f.campaign.Profile)
}

func replayPlan(path string) string { return command("-plan " + report.ShellQuote(path)) }

// givenFlags returns the flags that the user has set, quoted for a shell.
func givenFlags(set *pflag.FlagSet, except ...string) (args []string) {
	set.Visit(func(flag *pflag.Flag) {
		if slices.Contains(except, flag.Name) {
			return
		}
		value := flag.Value.String()
		if list, ok := flag.Value.(pflag.SliceValue); ok {
			value = strings.Join(list.GetSlice(), ",")
		}
		args = append(args, "--"+flag.Name+"="+report.ShellQuote(value))
	})
	return args
}

// failure describes a failed seed and gives the command that reproduces it.
func failure(r workload.Result, p workload.Profile) string {
	return fmt.Sprintf("seed %d FAILED: %v\nreproduce: %s\n", r.Seed, r.Err, reproduce(r.Seed, p))
}

// reproduce returns the command that replays a seed.
func reproduce(seed uint64, p workload.Profile) string {
	return reproduceIn(fmt.Sprintf("-seed %d", seed), p)
}

// reproduceIn returns the command that runs narad-sim with args in a profile.
func reproduceIn(args string, p workload.Profile) string {
	if p != workload.NodeProfile {
		args += " -profile " + string(p)
	}
	return command(args)
}
