package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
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
		Use:   "run FILE",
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

docs/guides/scenarios.md has more examples. A NODE is n1, all, leader, or owner or
other with an optional :TOPIC/PARTITION. A MESSAGE is a name, or a range: m1..m9.

` + scenario.Reference(),
		Example: `  narad-sim run ack-window.txt
  narad-sim run ack-window.txt --explain
  narad-sim run ack-window.txt --seed 7 --report run.html
  narad-sim run ack-window.txt --mutant ` + exampleMutant,
		Args: cobra.ExactArgs(1),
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
	file, report, mutantName     string
	seeds, nth                   int
	first, seed                  uint64
	single, log, checks, explain bool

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
	set.StringVar(&f.report, "report", "", "draw the first failing run, or else the first, in the HTML `file`")
	set.BoolVar(&f.explain, "explain", false, "say why messages came back or did not come, and why requests failed")
	set.BoolVar(&f.checks, "checks", false, "count the promises that were judged, and list the checks that ran")
	set.StringVar(&f.mutantName, "mutant", "", "plant the bug `name` first")
}

func (f *runFlags) validate(set *pflag.FlagSet) (err error) {
	f.file, f.single = set.Arg(0), set.Changed("seed")
	f.forward = append([]string{"run", f.file}, changedFlags(set)...)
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
	return err
}

func (f *runFlags) run() int {
	text, err := textfile.ReadFile(f.file, maxScenarioBytes)
	if err != nil {
		return cannotRun(err)
	}
	s, err := scenario.Parse(f.file, string(text))
	if err != nil {
		return cannotRun(err)
	}
	if f.mutant.Name != planted {
		return runMutated(f.mutant, f.forward)
	}

	start, answer := time.Now(), f.explore
	if f.single {
		answer = f.replay
	}
	v, err := answer(s)
	if err != nil {
		return cannotRun(err)
	}
	v.took, v.missed = time.Since(start), planted != ""
	return v.write(os.Stdout)
}

// explore runs many seeds, and prints the table of their outcomes.
func (f *runFlags) explore(s *scenario.Scenario) (v verdict, err error) {
	tuneGC(runtime.GOMAXPROCS(0))
	ctx, stop := untilInterrupt()
	defer stop()
	seeds := cmp.Or(f.seeds, s.Seeds)
	bar := newProgress(seeds, "seeds")
	var mu sync.Mutex
	var total workload.Result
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

	v = verdict{what: english.Plural(len(t.Runs), "run", ""), interrupted: ctx.Err() != nil}
	t.Write(os.Stdout, func(r *scenario.Run) string {
		if f.explain && r.Err == nil {
			return f.replayLine(r) + "\n" + causesText(report.Causes(r))
		}
		return f.replayLine(r)
	})
	fmt.Println()
	var failed []*scenario.Run
	for _, found := range t.Findings() {
		if len(found.Runs) > 0 {
			v.fail(f.replayLine(found.Runs[0]), found.Kind+" in "+english.Plural(len(found.Runs), "run", ""))
		} else if !v.interrupted {
			v.fail("", found.Kind)
		}
		fmt.Printf("%s: %s\n", found.Kind, found.Detail)
		failed = append(failed, found.Runs...)
	}
	if f.checks {
		fmt.Print(judgedTables(total, true))
	}
	if f.report != "" && len(t.Runs) > 0 {
		r := append(failed, t.Runs[0])[0]
		err = writeReport(f.record(r), f.report)
	}
	return v, err
}

// replay runs one seed, and prints what each step did.
func (f *runFlags) replay(s *scenario.Scenario) (v verdict, err error) {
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
	fmt.Println(recording.Transcript)
	if r.Err != nil {
		recording.Explain(os.Stdout)
	} else if f.explain {
		fmt.Printf("%s\n\n", causesText(recording.Causes))
	}
	v.what = fmt.Sprint("seed ", f.seed)
	for _, failure := range r.Failures() {
		fmt.Printf("%s: %s\n", failure.Kind, failure.Detail)
		v.fail("", failure.Kind)
	}
	if f.checks {
		fmt.Print(judgedTables(recording.Result, true))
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
	args += " --report run.html"
	if planted != "" || strings.Contains(filepath.ToSlash(os.Args[0]), "/go-build") {
		return command(args)
	}
	return report.ShellQuote(os.Args[0]) + " " + args
}
