package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"narad/internal/textfile"
	"narad/sim/campaign"
	"narad/sim/mutants"
	"narad/sim/point"
	"narad/sim/report"
	"narad/sim/scenario"
	"narad/sim/workload"
)

func runCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "run FILE|DIR...",
		Short: "Ask your own question, with a scenario file",
		Long: `Play a scenario on real engines with many seeds, and print a table of the
outcomes. The checkers judge every run. A scenario has one step on each line:

  topic orders
  produce orders a b c
  consume orders 3
  ack a c
  sleep 300ms
  power-loss
  restart
  drain orders
  expect delivered b

A DIR stands for all *.txt files below it.

docs/guides/scenarios.md has more examples. A NODE is n1, all, leader, or owner or
other with an optional :TOPIC/PARTITION. A MESSAGE is a name, or a range: m1..m9.

` + scenario.Reference(),
		Example: `  narad-sim run ack-window.txt
  narad-sim run ack-window.txt --explain
  narad-sim run load.txt --costs --vary commit-interval=100ms,1s,10s
  narad-sim run load.txt --costs --against ./narad-sim.before
  narad-sim run scenarios --junit report.xml
  narad-sim run ack-window.txt --seed 7 --report run.html
  narad-sim run ack-window.txt --mutant ` + exampleMutant,
		Args: cobra.MinimumNArgs(1),
	}
}

func pointsCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "points [WORD]",
		Short: "List the named points at which a scenario can aim a fault",
		Args:  cobra.MaximumNArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			word := strings.ToLower(strings.Join(args, ""))
			err := fmt.Errorf("no point mentions %q", word)
			for name, about := range point.All() {
				if strings.Contains(strings.ToLower(name+" "+about), word) {
					_, err = fmt.Printf("%q\n    %s\n", name, about)
				}
			}
			return err
		},
	}
}

// runFlags are the options of "narad-sim run".
type runFlags struct {
	paths                        []string
	file                         string           // the scenario that is being played
	setting                      scenario.Setting // of --vary, with which it is played
	report, junit, mutantName    string
	seeds, nth                   int
	first, seed                  uint64
	single, log, checks, explain bool

	costFlags

	mutant  mutants.Mutant
	forward []string // the arguments for the mutated binary
}

func (f *runFlags) register(set *pflag.FlagSet) {
	set.IntVar(&f.seeds, "seeds", 0,
		`number of seeds (default 200; fewer with a cluster, hours of virtual time or "each")`)
	set.Uint64Var(&f.first, "first", 1, "first seed")
	set.Uint64Var(&f.seed, "seed", 0, "replay a single seed, step by step")
	set.IntVar(&f.nth, "nth", 1, `with --seed: the operation at which a fault with "each" strikes`)
	set.BoolVar(&f.log, "log", false, "with --seed: print every event and file operation")
	set.StringVar(&f.report, "report", "",
		"draw the first failing run, or else the first, in the HTML `file`; with --costs, plot those")
	set.StringVar(&f.junit, "junit", "", "write the verdict of each scenario to `file` as JUnit XML")
	set.BoolVar(&f.explain, "explain", false, "say why messages came back or did not come, and why requests failed")
	set.BoolVar(&f.checks, "checks", false, "count the promises that were judged, and list the checks that ran")
	f.costFlags.register(set)
	registerAllow(set)
	set.StringVar(&f.mutantName, "mutant", "", "plant the bug `name` first")
}

func (f *runFlags) validate(set *pflag.FlagSet) (err error) {
	f.paths, f.single = set.Args(), set.Changed("seed")
	f.forward = slices.Concat([]string{"run"}, changedFlags(set), []string{"--"}, f.paths)
	switch {
	case f.nth < 1 || set.Changed("seeds") && f.seeds < 1:
		return errors.New("--seeds and --nth must be at least 1")
	case f.single && (set.Changed("seeds") || set.Changed("first")):
		return errors.New("--seed cannot be combined with --seeds or --first")
	case !f.single && (f.log || set.Changed("nth")):
		return errors.New("--log and --nth need --seed")
	case set.Changed("mutant"):
		f.mutant, err = findMutant(f.mutantName)
	}
	return cmp.Or(err, f.costFlags.validate(set))
}

func (f *runFlags) run() int {
	files, err := findScenarios(f.paths)
	switch {
	case err != nil:
		return cannotRun(err)
	case len(files) > 1 && len(f.settings) > 0:
		return usageError("narad-sim run", errors.New("--costs and --vary take one scenario, but there are several"))
	case len(files) > 1 && f.report != "":
		return usageError("narad-sim run", errors.New("--report draws one scenario, but there are several"))
	case f.mutant.Name != planted:
		return runMutated(f.mutant, f.forward)
	case f.costs:
		f.file = files[0]
		return f.compareCosts()
	}

	const class = "narad-sim.scenarios"
	start, suite := time.Now(), junitSuite{Name: "narad-sim run"}
	var all verdict
	var unplayed []string
	for i := 0; i < len(files) && !all.interrupted; i++ {
		f.file = files[i]
		if len(files) > 1 {
			fmt.Printf("==> %s\n", f.file)
		}
		v, failure, err := f.play()
		if err != nil { // it must not hide the verdicts of the others
			cannotRun(err)
			suite.addError(class, filepath.ToSlash(f.file), err)
			unplayed = append(unplayed, f.file)
			continue
		}
		suite.add(class, filepath.ToSlash(f.file), failure)
		if len(files) == 1 {
			all = v
			break
		}
		v.write(os.Stdout)
		fmt.Println()
		all.what, all.interrupted = english.Plural(i+1-len(unplayed), "scenario", ""), v.interrupted
		if failure != nil {
			all.fail(v.next, f.file+" failed")
		}
	}

	all.took, all.missed = time.Since(start), planted != ""
	if suite.Time = all.took.Seconds(); f.junit != "" {
		if err := suite.write(f.junit, commit()); err != nil {
			return cannotRun(err)
		}
	}
	if len(unplayed) > 0 && len(files) > 1 {
		cannotRun(fmt.Errorf("cannot play %s", strings.Join(unplayed, ", ")))
	}
	if len(unplayed) > 0 && len(all.failures) == 0 {
		return exitUsage
	}
	return all.write(os.Stdout)
}

// findScenarios returns the given files, and the *.txt files below the given directories. Each
// directory must have one, or a misspelled name would pass.
func findScenarios(paths []string) (files []string, err error) {
	for _, root := range paths {
		if info, err := os.Stat(root); err != nil || !info.IsDir() {
			files = append(files, root)
			continue
		}
		before := len(files)
		// The separator makes the walk follow a root that is a symbolic link.
		err := filepath.WalkDir(root+string(filepath.Separator), func(path string, e fs.DirEntry, err error) error {
			if err == nil && !e.IsDir() && filepath.Ext(path) == ".txt" {
				files = append(files, path)
			}
			return err
		})
		if err != nil {
			return nil, err
		}
		if len(files) == before {
			return nil, fmt.Errorf("%s has no scenario, which is a file named *.txt", root)
		}
	}
	return files, nil
}

// parse reads f.file with f.setting.
func (f *runFlags) parse() (*scenario.Scenario, error) {
	text, err := textfile.ReadFile(f.file, maxScenarioBytes)
	if err != nil {
		return nil, err
	}
	s, err := scenario.ParseWith(f.file, string(text), f.setting)
	if err == nil {
		s.Allow = allowed
	}
	return s, f.withSetting(err)
}

// withSetting says that an error, if there is one, has occurred with f.setting.
func (f *runFlags) withSetting(err error) error {
	if err != nil && f.setting != (scenario.Setting{}) {
		return fmt.Errorf("with %v: %w", f.setting, err)
	}
	return err
}

// play plays f.file. If that fails, it also returns all that it has printed.
func (f *runFlags) play() (verdict, *junitFailure, error) {
	if len(f.settings) > 0 {
		f.setting = f.settings[0]
	}
	s, err := f.parse()
	if err != nil {
		return verdict{}, nil, err
	}
	var printed strings.Builder
	start, answer := time.Now(), f.explore
	if f.single {
		answer = f.replay
	}
	v, err := answer(io.MultiWriter(os.Stdout, &printed), s)
	v.took = time.Since(start)
	if len(v.failures) == 0 {
		return v, nil, err
	}
	v.write(&printed)
	return v, &junitFailure{strings.Join(v.failures, ", "), printed.String()}, err
}

// explore runs many seeds, and prints the table of their outcomes.
func (f *runFlags) explore(out io.Writer, s *scenario.Scenario) (v verdict, err error) {
	tuneGC(runtime.GOMAXPROCS(0))
	ctx, stop := untilInterrupt()
	defer stop()
	seeds := cmp.Or(f.seeds, s.Seeds)
	bar := newProgress(seeds, "seeds")
	var mu sync.Mutex
	var total workload.Result
	var judged classes
	done := 0
	t, err := s.Explore(f.first, seeds, func(r *scenario.Run) bool {
		if ctx.Err() != nil {
			return false
		}
		result := workload.Run(workload.Playing(r))
		mu.Lock()
		defer mu.Unlock()
		total.Promises.Add(result.Promises)
		total.Checks.Add(result.Checks)
		judged.add(result.Allowed, result.Err)
		if r.Struck == "" {
			done++
			bar.set(done, "playing")
		}
		return true
	})
	bar.clear()
	if err != nil {
		return v, err
	}

	v = verdict{what: english.Plural(len(t.Runs), "run", ""), interrupted: ctx.Err() != nil, classes: judged}
	t.Write(out, func(r *scenario.Run) string {
		if f.explain && r.Err == nil {
			return f.replayLine(r) + "\n" + causesText(report.Causes(r))
		}
		return f.replayLine(r)
	})
	fmt.Fprintln(out)
	var failed []*scenario.Run
	for _, found := range t.Findings() {
		if len(found.Runs) > 0 {
			v.fail(f.replayLine(found.Runs[0]), found.Kind+" in "+english.Plural(len(found.Runs), "run", ""))
		} else if !v.interrupted {
			v.fail("", found.Kind)
		}
		fmt.Fprintf(out, "%s: %s\n", found.Kind, found.Detail)
		failed = append(failed, found.Runs...)
	}
	if f.checks {
		fmt.Fprint(out, judgedTables(total, true))
	}
	if f.report != "" && len(t.Runs) > 0 {
		r := append(failed, t.Runs[0])[0]
		err = writeReport(f.record(r), f.report)
	}
	return v, err
}

// replay runs one seed, and prints what each step did.
func (f *runFlags) replay(out io.Writer, s *scenario.Scenario) (v verdict, err error) {
	r := &scenario.Run{Scenario: s, Seed: f.seed, Nth: f.nth}
	if f.log {
		o := workload.Playing(r)
		o.Log = os.Stdout
		workload.Run(o)
	}
	recording := f.record(r)
	if mistake, ok := errors.AsType[*scenario.Error](r.Err); ok {
		return v, mistake
	}
	fmt.Fprintln(out, recording.Transcript)
	if r.Err != nil {
		recording.Explain(out)
	} else if f.explain {
		fmt.Fprintf(out, "%s\n\n", causesText(recording.Causes))
	}
	v.what = fmt.Sprint("seed ", f.seed)
	v.classes.add(recording.Result.Allowed, r.Err)
	for _, failure := range r.Failures() {
		fmt.Fprintf(out, "%s: %s\n", failure.Kind, failure.Detail)
		v.fail("", failure.Kind)
	}
	if f.checks {
		fmt.Fprint(out, judgedTables(recording.Result, true))
	}
	if f.report != "" {
		err = writeReport(recording, f.report)
	}
	return v, err
}

func (f *runFlags) record(r *scenario.Run) *report.Recording {
	recording := report.Record(campaign.Case{Seed: r.Seed, Mutant: planted}, workload.Playing(r))
	recording.Patch = f.mutant.String()
	recording.Command, recording.Transcript = f.replayLine(r), r.Transcript()
	if f.explain || f.report != "" {
		recording.Causes = report.Causes(r)
	}
	if failures := r.Failures(); len(failures) > 0 {
		recording.Unmet = failures[0].Kind + ": " + failures[0].Detail
	}
	return recording
}

func causesText(causes []string) string {
	return cmp.Or(strings.Join(causes, "\n"), "Nothing to explain.")
}

// replayLine returns the command that replays and draws a run. A scenario needs no checkout, so it
// names this binary unless that is a temporary one.
func (f *runFlags) replayLine(r *scenario.Run) string {
	args := fmt.Sprintf("run %s --seed %d", report.ShellQuote(f.file), r.Seed)
	if r.Sweep != nil {
		args += fmt.Sprint(" --nth ", r.Nth)
	}
	if f.setting != (scenario.Setting{}) {
		args += " --vary " + report.ShellQuote(f.setting.String())
	}
	args += " --report run.html"
	if planted != "" || strings.Contains(filepath.ToSlash(os.Args[0]), "/go-build") {
		return command(args)
	}
	return report.ShellQuote(os.Args[0]) + " " + args + allowArgs()
}
