package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"narad/sim/campaign"
	"narad/sim/mutants"
	"narad/sim/workload"
)

// planted names the mutant that this binary contains, if any. The linker sets it; see build.
var planted string

// exampleMutant is quick to find and easy to understand.
const exampleMutant = "bug-138-ack-before-fsync"

// mutantBudget replaces the default of --budget, because the user is waiting for a first result.
const mutantBudget = 30 * time.Second

// command returns a command line that runs narad-sim on the same code as this binary.
func command(args string) string {
	args += allowArgs()
	if planted != "" {
		args += " -mutant " + planted
	}
	if id := os.Getenv(mutants.DroppedVariable); id != "" {
		args = "mutate --only " + id + " -- " + args
	}
	return "go run ./cmd/narad-sim " + args
}

// selectMutant resolves --mutant, and fills in the defaults that depend on it.
func (f *flags) selectMutant(set *pflag.FlagSet) (err error) {
	f.mutant, err = findMutant(f.mutantName)
	if err != nil {
		return err
	}
	f.forward = changedFlags(set)
	if set.Changed("seed") || f.failure.plan != "" {
		return nil
	}
	return f.prepareHunt(set)
}

// prepareHunt sets the flags for --mutant without a run to replay: search for a failing seed, then
// shrink and explain it. Flags that the user has set keep their values.
func (f *flags) prepareHunt(set *pflag.FlagSet) error {
	m := f.mutant
	campaignOnly := []string{
		"twice", "hashes", "json", "tables", "goals", "cpuprofile", "resume", "shard",
	}
	for _, name := range campaignOnly {
		if set.Changed(name) {
			return fmt.Errorf("--mutant cannot be combined with --%s", name)
		}
	}

	if !set.Changed("profile") {
		if err := checkHuntable(m); err != nil {
			return err
		}
		f.campaign.Profile = cmp.Or(workload.Profile(m.Profile), f.campaign.Profile)
	}
	if !set.Changed("seeds") {
		f.campaign.Seeds = mutantSeeds
	}

	a := &f.failure
	if !set.Changed("budget") {
		a.budget = mutantBudget
	}
	if a.out == "" {
		// Name the plan after the report, if there is one.
		stem := strings.TrimSuffix(a.report, filepath.Ext(a.report))
		a.out = cmp.Or(stem, m.Name) + ".plan.json"
		if f.campaign.Profile.PlaysScenarios() {
			a.out = cmp.Or(stem, m.Name) + ".txt"
		}
	}
	f.hunt = true
	a.shrink = true
	a.explain = true
	return nil
}

// checkHuntable returns an error if the simulator is not known to catch m.
func checkHuntable(m mutants.Mutant) error {
	const anyway = "To search with the simulator anyway, choose a --profile"
	switch {
	case len(m.Tests) > 0:
		return fmt.Errorf("%s is caught by a test (%s in %s), so there is no run to explain.\n"+
			"To see the test fail: %s\n%s",
			m.Name, m.Tests[0], m.Package, command("mutants --only "+m.Name), anyway)
	case m.Undetected:
		return fmt.Errorf("no check is known to catch %s.\n%s", m.Name, anyway)
	}
	return nil
}

// changedFlags returns the flags that were given, to pass them on to another process.
func changedFlags(set *pflag.FlagSet) (args []string) {
	set.Visit(func(flag *pflag.Flag) { args = append(args, "--"+flag.Name+"="+flag.Value.String()) })
	return args
}

// findMutant returns the mutant with the given name. The error suggests similar names.
func findMutant(name string) (mutants.Mutant, error) {
	all, err := mutants.Load()
	if err != nil {
		return mutants.Mutant{}, err
	}
	// Cobra's suggestions cover prefixes and typing errors.
	names := &cobra.Command{SuggestionsMinimumDistance: 3}
	var similar []string
	for _, m := range all {
		if m.Name == name {
			return m, nil
		}
		names.AddCommand(&cobra.Command{Use: m.Name, Run: func(*cobra.Command, []string) {}})
		if strings.Contains(m.Name, strings.ToLower(name)) {
			similar = append(similar, m.Name)
		}
	}
	if len(similar) == 0 {
		similar = names.SuggestionsFor(name)
	}

	hint := "Try " + exampleMutant + "."
	if name != "" && len(similar) > 0 {
		hint = "Did you mean:\n  " + strings.Join(similar[:min(len(similar), 8)], "\n  ")
	}
	return mutants.Mutant{}, fmt.Errorf("unknown mutant %q. %s\nTo list all %d: %s",
		name, hint, len(all), command("mutants --list"))
}

// runMutated builds narad-sim with a mutant, runs it with args, and returns its exit status. The
// patch is a build overlay, so no source file changes.
func runMutated(m mutants.Mutant, args []string) int {
	fmt.Fprintf(os.Stderr, "bug      %s\nsymptom  %s\n", m.Title, m.Symptom)
	step("building with the bug in a copy of %s; the first build can take a minute",
		strings.Join(m.Files(), ", "))

	// The terminal sends Ctrl-C to the child as well, and a second one would kill it.
	interrupts := make(chan os.Signal, 1)
	signal.Notify(interrupts, os.Interrupt)
	defer signal.Stop(interrupts)
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()

	start := time.Now()
	dir, err := os.MkdirTemp("", "narad-mutant-")
	if err != nil {
		return cannotRun(err)
	}
	defer os.RemoveAll(dir)

	child := exec.CommandContext(ctx, filepath.Join(dir, "narad-sim"), args...)
	child.Stdout, child.Stderr = os.Stdout, os.Stderr
	child.Cancel = func() error { return child.Process.Signal(syscall.SIGTERM) }
	err = build(m.Name, "./cmd/narad-sim", child.Path, dir)
	if err == nil && len(interrupts) == 0 {
		err = child.Run()
	}

	switch {
	case child.ProcessState != nil && child.ProcessState.Exited():
		return child.ProcessState.ExitCode()
	case len(interrupts) == 0 && ctx.Err() == nil:
		return cannotRun(err)
	}
	// A signal ended the build or the child before it could print a verdict.
	v := verdict{what: "mutant " + m.Name, took: time.Since(start), interrupted: true}
	return v.write(os.Stdout)
}

// step announces a phase that takes a while.
func step(format string, args ...any) { fmt.Fprintf(os.Stderr, "==> "+format+"\n", args...) }

// hunt searches for a seed that exposes the planted bug, then shrinks and explains it.
func hunt(f flags) int {
	c := f.campaign
	tuneGC(workers(c))
	step("searching up to %s of profile %s", english.Plural(c.Seeds, "seed", ""), c.Profile)
	ctx, stop := untilInterrupt()
	c.Sample = false
	c.FailFast = true
	c.Stop = ctx.Done()
	p := newProgress(c.Seeds, "seeds")
	done := 0
	s := c.Run(func(workload.Result) {
		done++
		p.set(done, "searching")
	})
	p.clear()
	stop()

	if len(s.Failures) == 0 {
		fmt.Print(s.Total.Promises)
		v := missedVerdict(s, c)
		v.classes.add(s.Total.Allowed, nil)
		return v.write(os.Stdout)
	}

	// The lowest seed does not depend on the number of workers.
	bySeed := func(a, b workload.Result) int { return cmp.Compare(a.Seed, b.Seed) }
	r := slices.MinFunc(s.Failures, bySeed)
	fmt.Print(failure(r, r.Profile))
	f.seed = r.Seed
	f.searched = s.Real
	return single(f)
}

// missedVerdict describes a search that did not expose the planted bug.
func missedVerdict(s campaign.Summary, c campaign.Campaign) verdict {
	more := fmt.Sprintf("-first %d -seeds %d -profile %s",
		c.First+uint64(c.Seeds), max(c.Seeds, mutantSeeds), c.Profile)
	return verdict{
		what: english.Plural(s.Seeds, "seed", ""), took: s.Real,
		interrupted: s.Stopped, missed: true, next: command(more),
	}
}

// build compiles a command in this module, applying the named mutant if there is one. Temporary
// files go in work.
func build(mutant, pkg, binary, work string) error {
	root, err := moduleRoot()
	if err != nil {
		return err
	}
	args := []string{"build", "-o", binary}
	if mutant != "" {
		m, err := findMutant(mutant)
		if err != nil {
			return err
		}
		overlay, err := m.Overlay(root, work)
		if err != nil {
			return err
		}
		args = append(args, "-overlay", overlay, "-ldflags=-s -w -X main.planted="+mutant)
	}

	compile := exec.Command("go", append(args, pkg)...)
	compile.Dir = root
	compile.Env = append(compile.Environ(), "GOTMPDIR="+work) // go leaves its files after Ctrl-C
	if out, err := compile.CombinedOutput(); err != nil {
		return fmt.Errorf("%s does not build: %w\n%s", pkg, err, out)
	}
	return nil
}
