package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/pflag"

	"narad/internal/textfile"
	"narad/sim"
	"narad/sim/campaign"
	"narad/sim/workload"
)

// shrinkBudget is the default of --budget for --shrink.
const shrinkBudget = 5 * time.Minute

// failureFlags select how to analyse a single run.
type failureFlags struct {
	plan       string
	shrink     bool
	out        string
	budget     time.Duration
	runs       int
	until      time.Duration
	explain    bool
	neighbours int
	report     string
}

func (f *failureFlags) register(set *pflag.FlagSet) {
	set.StringVar(&f.plan, "plan", "", "replay the plan in `file` instead of a seed")
	set.BoolVar(&f.shrink, "shrink", false,
		"with --seed or --plan: search for a smaller run with the same failure")
	set.StringVarP(&f.out, "output", "o", "", "with --shrink: write the plan to `file` (default: seed-N.json)")
	set.DurationVar(&f.budget, "budget", 0,
		"start no seed of a campaign after this time; with --shrink, its limit (default 5m; 30s with --mutant)")
	set.IntVar(&f.runs, "runs", 20_000, "with --shrink: maximum number of runs")
	set.DurationVar(&f.until, "until", 0,
		"with --seed or --plan: stop at this virtual time and print every node's and task's state")
	set.BoolVar(&f.explain, "explain", false, "with --seed or --plan: tell the story of the message that went wrong")
	set.IntVar(&f.neighbours, "neighbours", 0,
		"with --seed or --plan: vary `n` decisions one at a time and print those the failure depends on")
	set.StringVar(&f.report, "report", "", "with --seed, --plan or --mutant: write an HTML report to `file`")
}

// shows reports whether the flags ask for a view of the run: a report, an explanation or a state.
func (f *failureFlags) shows() bool { return f.report != "" || f.explain || f.until != 0 }

// check rejects invalid flag combinations. single reports whether other flags select one run.
func (f *failureFlags) check(single bool) error {
	if f.plan != "" {
		if single {
			return errors.New("--plan and --seed are mutually exclusive")
		}
		single = true
	}
	writes := f.shrink || f.out != ""
	analyses := writes || f.shows() || f.neighbours != 0
	switch {
	case analyses && !single:
		return errors.New("--shrink, -o, --until, --explain, --neighbours and --report require --seed, --plan or --mutant")
	case f.out != "" && !f.shrink:
		return errors.New("-o requires --shrink")
	case f.budget <= 0 || f.runs < 1 || f.until < 0 || f.neighbours < 0:
		return errors.New("--budget and --runs must be positive, and --until and --neighbours must not be negative")
	}
	for _, path := range []string{f.report, f.out} { // find out now, not after the search
		if info, err := os.Stat(filepath.Dir(path)); err != nil || !info.IsDir() {
			return fmt.Errorf("cannot write %s: there is no directory %s", path, filepath.Dir(path))
		}
	}
	return nil
}

// loadCase returns the case selected by --seed or --plan.
func (f *flags) loadCase() (campaign.Case, error) {
	if f.failure.plan == "" {
		o := workload.Options{Seed: f.seed, Profile: f.campaign.Profile, Allow: allowed}
		return campaign.NewCase(o, workload.Result{}), nil
	}
	b, err := textfile.ReadFile(f.failure.plan, maxRecordBytes)
	if err != nil {
		return campaign.Case{}, err
	}
	if err := textfile.CheckJSON(b); err != nil {
		return campaign.Case{}, fmt.Errorf("%s, %w", f.failure.plan, err)
	}
	c, err := campaign.ReadCase(bytes.NewReader(b))
	if err == nil {
		if len(allowed) > 0 {
			c.Allow = allowed
		}
		err = c.CheckPlan()
	}
	if err != nil {
		return c, fmt.Errorf("%s: %w", f.failure.plan, err)
	}
	return c, nil
}

// single runs and analyses one case, and returns the exit status.
func single(f flags) int {
	if f.campaign.Profile.PlaysScenarios() && f.failure.plan == "" {
		return generated(f)
	}
	start := time.Now()
	a := f.failure
	c, err := f.loadCase()
	if err != nil {
		return cannotRun(err)
	}
	if c.Mutant != "" && c.Mutant != planted {
		fmt.Fprintf(os.Stderr, "note: this plan failed with -mutant %s; without that, it is a different run\n",
			c.Mutant)
	}
	c.Mutant = planted

	// First the steps that change the case or write files.
	next := f.replayLine()
	switch {
	case a.shrink:
		err = shrinkCase(&c, a)
		next = replayPlan(planPath(c, a))
	case a.neighbours > 0:
		err = neighbours(c, a.neighbours)
	case !a.shows():
		return replay(f, c)
	}
	if err != nil {
		return cannotRun(err)
	}

	// Then run the resulting case once more, for the view and the verdict.
	var r workload.Result
	if a.shows() {
		r, err = show(c, a, f.mutant.String())
		if err != nil {
			return cannotRun(err)
		}
	} else {
		r = workload.Run(c.Options())
	}

	v := verdict{what: fmt.Sprintf("seed %d", c.Seed), took: f.searched + time.Since(start)}
	if a.until != 0 && errors.Is(r.Err, sim.ErrTime) {
		v.what = fmt.Sprintf("%s until %v", v.what, a.until)
		r.Err = nil // --until is implemented as the run's time limit
	}
	v.classes.add(r.Allowed, r.Err)
	if r.Err == nil {
		fmt.Print(r.Promises)
		v.failIfUndecided(r)
		return v.write(os.Stdout)
	}
	kind := kindOf(r.Err)
	if check := campaign.CauseOf(r.Err).Check; check != "" {
		kind += " (" + check + ")"
	}
	if f.hunt {
		kind += " caught " + planted
	}
	v.fail(next+" -explain", kind)
	return v.write(os.Stdout)
}

func writeCase(c campaign.Case, path string) error {
	var b bytes.Buffer
	if err := c.Write(&b); err != nil {
		return err
	}
	return os.WriteFile(path, b.Bytes(), 0o644)
}
