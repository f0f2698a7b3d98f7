package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sync/errgroup"

	"narad/sim/mutants"
	"narad/sim/workload"
)

func mutateCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "mutate [flags] [-- simulator flags]",
		Short: "Drop each condition in turn, and report what no check notices",
		Long: `Build one simulator that can drop any condition of the storage, ledger and
cluster packages, or any call that syncs, wakes or removes. Survey the seeds in
which each of these sites decides something, then run its mutant on those seeds.
Write the results as HTML with annotated source, as JSON and as text.

Results are saved, and reused until the code changes, so an interrupted command
resumes. Survivors are findings, not failures: the exit status is 1 only if a
seed fails without a mutant. Run this inside the module; it needs the go command.
See sim/mutants/README.md.`,
		Example: `  narad-sim mutate --sample 200
  narad-sim mutate --only wal,engine/internal/partition/take.go --runs node=300,rot=50
  narad-sim mutate --diff main
  narad-sim mutate --only wal --survey-only --tests .  # what does nothing check?
  narad-sim mutate --only ID -- --seed 42 --explain   # simulate with one mutant`,
		Args: cobra.ArbitraryArgs,
	}
}

// defaultRuns has the two main profiles, and those that they draw seldom or never.
const defaultRuns = "node=300,cluster=300,replicas=100,restore-cluster=100,metadata-faults=30," +
	"reclaim=30,reclaim-cluster=30"

// mutateFlags are the options of narad-sim mutate.
type mutateFlags struct {
	only, kinds     []string
	diff, runList   string
	out, tests      string
	sample, workers int
	seed, first     uint64
	shard           shard
	budget, timeout time.Duration
	surveyOnly      bool

	runs      []mutants.Run
	simulator []string // the arguments after "--"
	given     []string // the flags that were set, quoted for a shell
}

func (f *mutateFlags) register(set *pflag.FlagSet) {
	set.StringSliceVar(&f.only, "only", nil,
		"select sites by `names`: packages (wal, cluster/...), files, FILE:LINE or IDs")
	set.StringVar(&f.diff, "diff", "", "select the sites on lines changed since the git `revision`")
	set.StringSliceVar(&f.kinds, "kinds", []string{string(mutants.Condition), string(mutants.Call)},
		fmt.Sprint("the `kinds` of sites to mutate, from ", mutants.Kinds, "; an ID overrides this"))
	set.IntVar(&f.sample, "sample", 0, "mutate only `n` random sites of the selection")
	set.Uint64Var(&f.seed, "sample-seed", 1, "the seed of --sample")
	set.Var(&f.shard, "shard", "run part `k/n` of the mutants, for k from 1 to n")
	set.StringVar(&f.runList, "runs", defaultRuns,
		"the survey's seeds, as a `list` of PROFILE=COUNT; the profile system runs whole nodes")
	set.Uint64Var(&f.first, "first", 1, "first seed of each profile")
	set.BoolVar(&f.surveyOnly, "survey-only", false, "report the sites that never decide, and run no mutant")
	set.StringVar(&f.tests, "tests", "",
		"try what the simulator misses on its package's tests that match `regexp`; alone with --runs=")
	set.DurationVar(&f.budget, "budget", 10*time.Second, "CPU time after which a mutant has survived")
	set.DurationVar(&f.timeout, "timeout", 5*time.Second,
		"CPU time, beyond five times that of the survey, after which a run has hung")
	set.IntVar(&f.workers, "workers", 0, "processes to run in parallel (default: all cores)")
	set.StringVar(&f.out, "out", "", "the `directory` for reports and saved results (default: bin/mutate)")
}

func (f *mutateFlags) validate(set *pflag.FlagSet) (err error) {
	f.simulator = set.Args()
	f.given = givenFlags(set)
	for _, kind := range f.kinds {
		if !slices.Contains(mutants.Kinds, mutants.Kind(kind)) {
			return fmt.Errorf("unknown kind %q; choose from %v", kind, mutants.Kinds)
		}
	}
	switch {
	case len(f.simulator) > 0 && set.ArgsLenAtDash() != 0:
		return fmt.Errorf("unexpected argument %q; select sites with --only", f.simulator[0])
	case len(f.simulator) > 0 && len(f.only) != 1:
		return errors.New("simulator flags need --only with the ID of one site")
	case set.Changed("sample") && f.sample < 1:
		return errors.New("--sample must be at least 1")
	case set.Changed("sample-seed") && f.sample == 0:
		return errors.New("--sample-seed needs --sample")
	case set.Changed("diff") && f.diff == "":
		return errors.New("--diff needs a git revision, such as HEAD or main")
	case f.surveyOnly && (f.sample > 0 || f.shard.Of > 0):
		return errors.New("--survey-only cannot be combined with --sample or --shard")
	case f.budget <= 0 || f.timeout <= 0 || f.workers < 0:
		return errors.New("--budget and --timeout must be positive, and --workers must not be negative")
	}
	if _, err := regexp.Compile(f.tests); err != nil {
		return fmt.Errorf("--tests: %w", err)
	}
	if f.runList == "" && f.tests != "" && len(f.simulator) == 0 {
		return nil
	}
	f.runs, err = parseRuns(f.runList, f.first)
	return err
}

// parseRuns expands "node=300,cluster=100".
func parseRuns(list string, first uint64) (runs []mutants.Run, err error) {
	for item := range strings.SplitSeq(list, ",") {
		profile, count, _ := strings.Cut(item, "=")
		seeds, err := strconv.Atoi(count)
		known := slices.Contains(workload.Profiles(), workload.Profile(profile))
		switch {
		case err != nil || seeds < 1:
			return nil, fmt.Errorf("--runs: %q is not PROFILE=COUNT, such as node=300", item)
		case !known && profile != mutants.SystemProfile:
			return nil, fmt.Errorf("--runs: unknown profile %q; choose system or:%s", profile, profileHelp())
		case slices.Contains(runs, mutants.Run{Profile: profile, Seed: first}):
			return nil, fmt.Errorf("--runs: %s is listed twice", profile)
		}
		for i := range uint64(seeds) {
			runs = append(runs, mutants.Run{Profile: profile, Seed: first + i})
		}
	}
	return runs, nil
}

func (f *mutateFlags) run() int {
	start := time.Now()
	source, sites, err := f.selectSites()
	if err != nil {
		return usageError("narad-sim mutate", err)
	}
	if len(sites) == 0 {
		return verdict{what: "no site on a changed line", took: time.Since(start)}.write(os.Stdout)
	}

	f.out = cmp.Or(f.out, filepath.Join(source.Root, "bin", "mutate"))
	step("building with %d sites; the first build can take a minute", len(source.Sites))
	runner, err := source.Build(f.out, f.runs)
	if err != nil {
		return cannotRun(err)
	}
	defer runner.Close()
	if len(f.simulator) > 0 {
		return f.simulate(runner, sites[0])
	}

	ctx, stop := untilInterrupt()
	defer stop()
	var v verdict
	err = f.survey(ctx, runner, &v)
	if allFailed := len(f.runs) > 0 && len(v.failures) == len(f.runs); err == nil && !allFailed {
		err = f.mutate(ctx, source, runner, sites, &v)
	}
	v.interrupted = ctx.Err() != nil
	if err != nil && !v.interrupted {
		return cannotRun(err)
	}
	v.took = time.Since(start)
	return v.write(os.Stdout)
}

// selectSites returns the sites to report on. It finds mistakes before the build, which is slow.
func (f *mutateFlags) selectSites() (source *mutants.Source, sites []mutants.Site, err error) {
	root, err := moduleRoot()
	if err != nil {
		return nil, nil, err
	}
	if source, err = mutants.Instrument(root); err != nil {
		return nil, nil, err
	}
	sites = source.Sites
	if len(f.only) > 0 {
		if sites, err = mutants.Named(sites, f.only); err != nil {
			return nil, nil, fmt.Errorf("--only: %w", err)
		}
	}
	if f.diff != "" {
		if sites, err = mutants.Changed(sites, root, f.diff); err != nil {
			return nil, nil, fmt.Errorf("--diff: %w", err)
		}
	}
	if len(f.simulator) > 0 && len(sites) != 1 {
		return nil, nil, fmt.Errorf("simulator flags need one site, not %d; give --only its ID", len(sites))
	}
	return source, sites, nil
}

// selectMutants returns the sites to drop.
func (f *mutateFlags) selectMutants(sites []mutants.Site) (picked []mutants.Site) {
	sites = mutants.Filter(sites, func(s mutants.Site) bool {
		return slices.Contains(f.kinds, string(s.Kind)) || slices.Contains(f.only, s.ID)
	})
	if f.sample > 0 {
		sites = mutants.Sample(sites, f.sample, f.seed)
	}
	for i, s := range sites {
		if f.shard.Of == 0 || i%f.shard.Of == f.shard.Index-1 {
			picked = append(picked, s)
		}
	}
	return picked
}

// simulate runs the simulator with one mutant and the user's flags, and returns its exit status.
func (f *mutateFlags) simulate(runner *mutants.Runner, site mutants.Site) int {
	step("dropping %s (%s)", site.Key, site.Position())
	child := runner.Command(site, f.simulator...)
	child.Stdout, child.Stderr = os.Stdout, os.Stderr
	if err := child.Run(); child.ProcessState == nil || !child.ProcessState.Exited() {
		return cannotRun(err)
	}
	return child.ProcessState.ExitCode()
}

// survey runs every seed without a mutant, and adds those that fail to v.
func (f *mutateFlags) survey(ctx context.Context, runner *mutants.Runner, v *verdict) error {
	if len(f.runs) == 0 {
		return nil
	}
	v.what = "the survey"
	step("surveying %s", f.runList)
	p := newProgress(len(f.runs), "seeds")
	defer p.clear()
	done := 0
	return inParallel(ctx, f.workers, f.runs, runner.Survey, func(r mutants.Run, failure string) {
		if failure != "" {
			p.clear()
			fmt.Fprintf(os.Stderr, "%v FAILED without a mutant: %s\n", r, failure)
			next := reproduce(r.Seed, workload.Profile(r.Profile))
			if r.Profile == mutants.SystemProfile {
				next = fmt.Sprintf("make system-test FIRST=%d RUNS=1 REPEAT=20", r.Seed)
			}
			v.fail(next, r.String()+" fails without a mutant")
		}
		done++
		p.set(done, "%d failed", len(v.failures))
	})
}

// mutate runs the mutants and reports on the sites, even after an interrupt.
func (f *mutateFlags) mutate(
	ctx context.Context, source *mutants.Source, runner *mutants.Runner, sites []mutants.Site,
	v *verdict,
) error {
	selected := f.selectMutants(sites)
	picked := selected
	if f.surveyOnly || len(f.runs) == 0 {
		picked = nil
	}
	if len(picked) > 0 {
		step("running %s for up to %v of CPU time each", english.Plural(len(picked), "mutant", ""), f.budget)
	}
	p := newProgress(len(picked), "mutants")
	judged := map[string]mutants.Finding{}
	caught := 0
	work := func(ctx context.Context, s mutants.Site) (mutants.Finding, error) {
		return runner.Judge(ctx, s, f.budget, f.timeout)
	}
	judgeErr := inParallel(ctx, f.workers, picked, work, func(s mutants.Site, found mutants.Finding) {
		judged[s.ID] = found
		if found.Status == mutants.Caught {
			caught++
		}
		if found.Status == mutants.Survived || slices.Contains(f.only, s.ID) {
			p.clear()
			fmt.Printf("%v\n\t%s\n", found, f.reproduce(found))
		}
		p.set(len(judged), "%d caught", caught)
	})
	p.clear()

	findings := make([]mutants.Finding, len(sites))
	missed := map[string][]*mutants.Finding{} // by package
	for i, s := range sites {
		found, ok := judged[s.ID]
		if !ok {
			found = runner.Surveyed(s)
		}
		found.Reproduce = f.reproduce(found)
		findings[i] = found
		if found.Missed() && f.tests != "" && slices.Contains(selected, s) {
			missed[s.Package] = append(missed[s.Package], &findings[i])
		}
	}
	for _, pkg := range slices.Sorted(maps.Keys(missed)) {
		if judgeErr == nil {
			judgeErr = f.unitTest(ctx, source, pkg, missed[pkg], v)
		}
	}
	v.what = english.Plural(len(sites), "site", "") + " surveyed"
	if len(picked) > 0 {
		v.what = fmt.Sprintf("%d of %s caught", caught, english.Plural(len(judged), "mutant", ""))
	}
	return errors.Join(judgeErr, f.report(runner, findings))
}

// unitTest adds the verdict of a package's tests to its findings, and to v the tests that fail
// without a mutant.
func (f *mutateFlags) unitTest(
	ctx context.Context, source *mutants.Source, pkg string, missed []*mutants.Finding, v *verdict,
) error {
	step("trying %s on the tests of %s", english.Plural(len(missed), "mutant", ""), pkg)
	tests, err := source.BuildTests(f.out, pkg, f.tests)
	if err != nil {
		return err
	}
	defer tests.Close()
	p := newProgress(len(tests.Runs)+len(missed), "tests and mutants")
	defer p.clear()
	done := 0
	advance := func() {
		done++
		p.set(done, "in %s", pkg)
	}

	err = inParallel(ctx, f.workers, tests.Runs, tests.Survey, func(r mutants.Run, failure string) {
		if failure != "" {
			v.fail(fmt.Sprintf("go test ./%s -run %v", pkg, r), r.String()+" fails without a mutant")
		}
		advance()
	})
	if err != nil {
		return err
	}
	work := func(ctx context.Context, found *mutants.Finding) (mutants.Finding, error) {
		return tests.Judge(ctx, *found, f.budget, f.timeout)
	}
	return inParallel(ctx, f.workers, missed, work, func(found *mutants.Finding, with mutants.Finding) {
		*found = with
		if slices.Contains(f.only, with.ID) {
			p.clear()
			fmt.Println(with)
		}
		advance()
	})
}

// report writes the files and prints the figures.
func (f *mutateFlags) report(runner *mutants.Runner, findings []mutants.Finding) error {
	rep := runner.Report(command(strings.Join(append([]string{"mutate"}, f.given...), " ")), findings)
	stem := filepath.Join(f.out, "report")
	if f.shard.Of > 0 {
		stem += fmt.Sprintf("-%d-of-%d", f.shard.Index, f.shard.Of)
	}
	if err := rep.Write(stem); err != nil {
		return err
	}
	fmt.Printf("\n%s\nreport: %s.html, .json and .txt\n", rep.Table(), stem)
	return nil
}

// reproduce returns the command that replays a mutant's telling run, or else judges it again.
func (f *mutateFlags) reproduce(found mutants.Finding) string {
	args := "mutate --only " + found.ID
	if r := found.Run; r.Profile != "" && r.Profile != mutants.SystemProfile {
		return command(fmt.Sprintf("%s -- -quiet -profile %s -seed %d", args, r.Profile, r.Seed))
	}
	for _, flag := range f.given {
		name, _, _ := strings.Cut(flag, "=")
		if slices.Contains([]string{"--runs", "--first", "--budget", "--timeout"}, name) {
			args += " " + flag
		}
	}
	return command(args)
}

// inParallel calls work for each item, and passes the results to done one at a time. It stops at
// the first error. Zero workers means one for each core.
func inParallel[T, R any](
	ctx context.Context, workers int, items []T,
	work func(context.Context, T) (R, error), done func(T, R),
) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(cmp.Or(workers, runtime.GOMAXPROCS(0)))
	var mu sync.Mutex
	for _, item := range items {
		group.Go(func() error {
			if err := ctx.Err(); err != nil {
				return err
			}
			result, err := work(ctx, item)
			if err != nil {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			done(item, result)
			return nil
		})
	}
	return group.Wait()
}
