// Command narad-sim runs real engines in simulated worlds that crash, lose power, stall and
// restart, and checks their behaviour.
//
//	narad-sim                 runs the node profile over many seeds, on all cores
//	narad-sim -profile cluster -seeds 10000 -resume FILE
//	                          runs clusters; after an interrupt the same command goes on
//	narad-sim -seed 42        replays one world with its event log
//	narad-sim -twice          runs every seed twice and compares the trace hashes; for a difference
//	                          it prints the first step that differs
//	narad-sim -seed 42 -shrink -o plan.json
//	                          searches for a smaller world that fails in the same way
//	narad-sim -plan plan.json replays that world; -explain, -report FILE, -neighbours N, -until T
//	                          and -regression DIR analyse and keep the failure (docs/simulator.md)
//	narad-sim mutants         plants known bugs, one at a time, and reports which check catches each
//	narad-sim realfs          crashes real engines on the real file system
//	narad-sim torture         kills a real server under the load of real clients
//
// The last lines of each command are the verdict, ok or FAIL, and the command to run next. Ctrl-C
// ends a command with the results so far. The exit status is 0 when no rule was violated, 1 after a
// violation, 2 for wrong arguments, and 130 when the command was interrupted before any violation.
package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"runtime/debug"
	"runtime/pprof"
	"slices"
	"strings"
	"time"

	"narad/sim/check"
	"narad/sim/workload"
)

// defaultSeeds is the number of seeds of a plain run. The README promises at least 200 seeds within
// two minutes on two cores.
const defaultSeeds = 300

func main() {
	commands := map[string]func([]string) int{"mutants": runMutants, "realfs": runRealfs, "torture": runTorture}
	if len(os.Args) > 1 && commands[os.Args[1]] != nil {
		os.Exit(commands[os.Args[1]](os.Args[2:]))
	}
	os.Exit(runSeeds(os.Args[1:]))
}

type flags struct {
	campaign workload.Campaign
	seed     uint64
	single   bool
	quiet    bool
	json     bool
	hashes   bool
	tables   bool
	cpu      string
	goals    string
	resume   string
	failure  failureFlags
}

func parse(args []string) (f flags, err error) {
	set := flag.NewFlagSet("narad-sim", flag.ContinueOnError)
	set.IntVar(&f.campaign.Seeds, "seeds", defaultSeeds, "number of seeds to run")
	set.Uint64Var(&f.campaign.First, "first", 1, "the first seed")
	set.IntVar(&f.campaign.Workers, "workers", 0, "worlds at a time (default: all cores)")
	set.BoolVar(&f.campaign.Twice, "twice", false, "run every seed twice and compare the trace hashes")
	set.BoolVar(&f.campaign.FailFast, "failfast", false, "start no further seed after a failure")
	set.BoolVar(&f.quiet, "quiet", false, "with -seed: no event log")
	set.BoolVar(&f.hashes, "hashes", false, "print only each seed and its trace hash")
	set.BoolVar(&f.json, "json", false, "print the summary as JSON")
	set.BoolVar(&f.tables, "tables", false, "print all counters: figures, goals, faults by kind of file and call, named points")
	set.StringVar(&f.goals, "goals", goalsAuto, "whether to fail when a goal of the profile was never reached: for the default set of seeds (auto), for any set (require), or never ("+goalsIgnore+")")
	set.StringVar(&f.cpu, "cpuprofile", "", "write a CPU profile of the campaign to this file")
	set.StringVar(&f.resume, "resume", "", "note each seed that passes in this file, and leave out the seeds that it has")
	profile := set.String("profile", string(workload.NodeProfile), "kind of world: "+profiles())
	set.Uint64Var(&f.seed, "seed", 0, "replay this one world with its event log")
	f.failure.register(set)
	set.Usage = func() {
		fmt.Fprintf(set.Output(), "usage: narad-sim [flags]\n       narad-sim mutants [flags]\n       narad-sim realfs [flags]\n       narad-sim torture [flags]\n\n")
		set.PrintDefaults()
	}
	if err := set.Parse(args); err != nil {
		return f, err
	}
	set.Visit(func(v *flag.Flag) { f.single = f.single || v.Name == "seed" })
	if err := f.failure.check(f.single); err != nil {
		return f, err
	}
	f.single = f.single || f.failure.plan != ""
	if set.NArg() > 0 {
		return f, fmt.Errorf("unexpected argument %q", set.Arg(0))
	}
	if f.campaign.Seeds < 1 || f.campaign.Workers < 0 {
		return f, fmt.Errorf("-seeds must be at least 1 and -workers not negative")
	}
	if f.goals != goalsAuto && f.goals != goalsRequire && f.goals != goalsIgnore {
		return f, fmt.Errorf("-goals is %s, %s or %s, not %q", goalsAuto, goalsRequire, goalsIgnore, f.goals)
	}
	f.campaign.Profile = workload.Profile(*profile)
	for _, p := range workload.Profiles() {
		if p == f.campaign.Profile {
			return f, nil
		}
	}
	return f, fmt.Errorf("no profile %q; there are %s", *profile, profiles())
}

func profiles() string {
	var names []string
	for _, p := range workload.Profiles() {
		names = append(names, string(p))
	}
	return strings.Join(names, ", ")
}

func runSeeds(args []string) int {
	f, err := parse(args)
	if err != nil {
		return wrongUse("narad-sim", err)
	}
	if f.single {
		return single(f)
	}
	return campaign(f)
}

// replay runs one world with its event log on standard output.
func replay(f flags, c workload.Case) int {
	out := bufio.NewWriterSize(os.Stdout, 1<<20)
	o := c.Options()
	if !f.quiet {
		o.Log = out
	}
	start := time.Now()
	r := workload.Run(o)
	r.Real = time.Since(start)
	fmt.Fprintf(out, "\nseed %d, hash %016x, %v simulated in %v, %d steps\n", r.Seed, r.Hash, r.Simulated.Round(time.Millisecond), r.Real.Round(time.Millisecond), r.Stats.Steps)
	v := verdict{what: fmt.Sprintf("seed %d", r.Seed), took: r.Real}
	if r.Err != nil {
		v.failures, v.next = []string{r.Err.Error()}, explainLine(f)
	}
	code := v.write(out)
	if err := out.Flush(); err != nil {
		fmt.Fprintln(os.Stderr, "narad-sim:", err)
		return exitUsage
	}
	return code
}

// explainLine returns the command that explains the failure of the world that the flags select.
func explainLine(f flags) string {
	if f.failure.plan != "" {
		return "go run ./cmd/narad-sim -plan " + f.failure.plan + " -explain"
	}
	return reproduce(f.seed, f.campaign.Profile) + " -explain"
}

// memoryPerWorld is the memory for each world that runs at a time. Beyond it the garbage collector
// works harder. Without a limit, 100,000 seeds on two cores took 18 GB.
const memoryPerWorld = 2 << 30

// memoryForSpeed makes garbage collections rare while there is enough memory, since most worlds are
// small and leave much garbage. The environment variables GOGC and GOMEMLIMIT take precedence.
func memoryForSpeed(workers int) {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400)
	}
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(int64(workers) * memoryPerWorld)
	}
}

func campaign(f flags) int {
	memoryForSpeed(workers(f.campaign))
	if f.cpu != "" {
		stop, err := profileCPU(f.cpu)
		if err != nil {
			fmt.Fprintln(os.Stderr, "narad-sim:", err)
			return 2
		}
		defer stop()
	}
	var notes *journal
	if f.resume != "" {
		var err error
		if notes, err = openJournal(f.resume, f.campaign); err != nil {
			return wrongUse("narad-sim", err)
		}
		defer notes.close()
		f.campaign.Passed = notes.passed
	}
	p := newProgress(f.campaign.Seeds-f.campaign.Earlier(), !f.json && !f.hashes)
	ctx, stop := untilInterrupt()
	defer stop()
	f.campaign.Stop = ctx.Done()
	var hashes []string
	s := f.campaign.Run(func(r workload.Result) {
		p.done(r)
		notes.note(r)
		hashes = append(hashes, fmt.Sprintf("%8d %016x", r.Seed, r.Hash))
		if r.Err != nil {
			p.say(failure(r, f.campaign.Profile))
		}
	})
	p.end()
	return sumUp(f, s, hashes)
}

// sumUp prints the result of a campaign and returns the exit status.
func sumUp(f flags, s workload.Summary, hashes []string) int {
	for _, seed := range s.Diverged[:min(len(s.Diverged), 3)] {
		fmt.Fprint(os.Stderr, divergence(seed, f.campaign.Profile))
	}
	var missed []string
	if !s.Stopped && goalsRequired(f.goals, f.campaign) {
		missed = ids(check.Unreached(s.Total.Goals, scopeOf(f.campaign)))
	}
	v := campaignVerdict(s, f.campaign, missed)
	switch {
	case f.json:
		json.NewEncoder(os.Stdout).Encode(summaryJSON(s))
		return v.write(os.Stderr)
	case f.hashes:
		slices.Sort(hashes) // worlds end in random order
		fmt.Println(strings.Join(hashes, "\n"))
		return v.write(os.Stderr)
	case f.tables:
		fmt.Print(table(s, f.campaign), goalTable(s.Total.Goals, scopeOf(f.campaign)), faultTable(s.Total.Stats), pointTable(s.Total.Stats), "\n")
	default:
		fmt.Print(happened(s))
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

// failure describes the violation of a seed and gives the command that repeats it.
func failure(r workload.Result, p workload.Profile) string {
	return fmt.Sprintf("seed %d FAILED: %v\nreproduce: %s\n", r.Seed, r.Err, reproduce(r.Seed, p))
}

func reproduce(seed uint64, p workload.Profile) string {
	return reproduceIn(fmt.Sprintf("-seed %d", seed), p)
}

func reproduceIn(args string, p workload.Profile) string {
	line := "go run ./cmd/narad-sim " + args
	if p != workload.NodeProfile {
		line += " -profile " + string(p)
	}
	return line
}
