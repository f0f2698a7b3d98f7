package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/pflag"

	"narad/sim/cost"
	"narad/sim/model"
	"narad/sim/report"
	"narad/sim/scenario"
	"narad/sim/workload"
)

// costFlags are the options of "narad-sim run" that measure a scenario.
type costFlags struct {
	costs, json   bool
	vary, against string

	settings []scenario.Setting // of --vary; with --costs alone, the zero value
	passed   []string           // the flags that the other build gets too
	judged   classes            // of this build
}

func (f *costFlags) register(set *pflag.FlagSet) {
	set.BoolVar(&f.costs, "costs", false, "print syncs and bytes per job, repeated work and latencies")
	set.Var(singleString{&f.vary}, "vary",
		"compare the costs of `SETTING=A,B`, a flag of storage, disk, topic or load; with --seed, replay one value")
	set.Var(singleString{&f.against}, "against", "compare the costs with those of another build of narad-sim, in `file`")
	set.BoolVar(&f.json, "json", false, "with --costs: print JSON, and all else on the standard error")
}

// singleString is a flag that refuses a second value, which would silently replace the first.
type singleString struct{ value *string }

func (s singleString) String() string { return *s.value }
func (singleString) Type() string     { return "string" }

func (s singleString) Set(value string) error {
	if *s.value != "" || value == "" {
		return errors.New("it needs a value, and can be given only once")
	}
	*s.value = value
	return nil
}

func (f *costFlags) validate(set *pflag.FlagSet) (err error) {
	if f.vary != "" {
		if f.settings, err = scenario.ParseSettings(f.vary); err != nil {
			return fmt.Errorf("--vary: %w", err)
		}
	}
	replays := set.Changed("seed")
	f.costs = f.costs || f.against != "" || f.vary != "" && !replays
	switch {
	case replays && (f.costs || len(f.settings) > 1):
		return errors.New("--seed replays one run; for the costs of one seed, use --first N --seeds 1")
	case !f.costs && f.json:
		return errors.New("--json needs --costs")
	case !f.costs:
		return nil
	case len(f.settings) == 1:
		return fmt.Errorf("--vary compares two or more values, as in %s,OTHER; to use one, write it in the file", f.vary)
	case slices.ContainsFunc([]string{"junit", "explain", "checks"}, set.Changed):
		return errors.New("--costs cannot be combined with --junit, --explain or --checks")
	case f.settings == nil:
		f.settings = []scenario.Setting{{}}
	}
	f.passed = slices.DeleteFunc(changedFlags(set), func(arg string) bool {
		name, _, _ := strings.Cut(arg, "=")
		return !slices.Contains([]string{"--first", "--vary", "--allow"}, name)
	})
	return nil
}

// compareCosts measures f.file with each setting and build, and returns the exit status.
func (f *runFlags) compareCosts() int {
	ctx, stop := untilInterrupt()
	defer stop()
	out, start := io.Writer(os.Stdout), time.Now()
	if f.json {
		out = os.Stderr
	}
	c, err := f.measure(ctx)
	if ctx.Err() != nil {
		return verdict{what: "the comparison", took: time.Since(start), interrupted: true}.write(out)
	}
	if err == nil {
		err = f.writeCosts(out, c)
	}
	if err != nil {
		return cannotRun(err)
	}

	v := verdict{what: english.Plural(c.Seeds*len(c.Columns), "run", ""), took: time.Since(start)}
	v.classes = f.judged
	for _, column := range c.Columns {
		with := ""
		if len(c.Columns) > 1 {
			with = " with " + column.Title()
		}
		for _, failure := range column.Failures {
			fmt.Fprintf(out, "%s%s: %s\n", failure.Kind, with, failure.Detail)
			v.fail(failure.Replay, fmt.Sprintf("%s in %s%s", failure.Kind, english.Plural(failure.Runs, "run", ""), with))
		}
		if cut := c.Seeds - column.Measured; cut > 0 {
			fmt.Fprintf(out, "The costs%s leave out %s that ended before the last step.\n",
				with, english.Plural(cut, "run", ""))
		}
	}
	return v.write(out)
}

func (f *runFlags) writeCosts(out io.Writer, c *cost.Comparison) error {
	if f.json {
		encoder := json.NewEncoder(os.Stdout)
		encoder.SetIndent("", "  ")
		if err := encoder.Encode(c); err != nil {
			return err
		}
	} else if len(c.Rows()) > 0 {
		c.WriteTable(out)
		fmt.Fprintf(out, "\nMeans and ranges of %s. Times are virtual, and computing takes none.\n",
			english.Plural(c.Seeds, "seed", ""))
	}
	if f.report == "" {
		return nil
	}
	return writePage(out, f.report, func(w io.Writer) error { return report.CostsHTML(w, c) })
}

// measure runs the comparison. It looks for every mistake that it can before it plays anything.
func (f *runFlags) measure(ctx context.Context) (*cost.Comparison, error) {
	c := &cost.Comparison{Format: cost.Format, Scenario: f.file, First: f.first, Seeds: f.seeds}
	var variants []*scenario.Scenario
	for _, f.setting = range f.settings {
		s, err := f.parse()
		switch {
		case err != nil:
			return nil, err
		case !slices.ContainsFunc(s.Steps, (*scenario.Step).Produces):
			return nil, fmt.Errorf(`%s has no jobs to measure; add a line such as "load TOPIC 10s"`, f.file)
		case s.Sweep != nil:
			return nil, s.Mistake(s.Sweep, errors.New(`a fault with "each" has no one cost; aim it at one operation`))
		}
		if variants = append(variants, s); f.seeds == 0 {
			c.Seeds = min(cmp.Or(c.Seeds, s.Seeds), s.Seeds)
		}
	}
	others, err := f.measureOther(ctx, c)
	if err != nil {
		return nil, err
	}

	tuneGC(runtime.GOMAXPROCS(0))
	bar := newProgress(c.Seeds*len(variants), "runs")
	defer bar.clear()
	var mu sync.Mutex
	done := 0
	for i, s := range variants {
		f.setting = f.settings[i]
		t, err := s.Explore(c.First, c.Seeds, func(r *scenario.Run) bool {
			if ctx.Err() != nil {
				return false
			}
			result := measureRun(r)
			mu.Lock()
			defer mu.Unlock()
			f.judged.add(result.Allowed, result.Err)
			done++
			bar.set(done, "measuring")
			return true
		})
		if err != nil {
			return nil, f.withSetting(err)
		}
		column := f.columnOf(t)
		if others != nil {
			c.Columns, column.Build = append(c.Columns, others[i]), "this build"
		}
		c.Columns = append(c.Columns, column)
	}
	hasResult := func(c cost.Column) bool { return c.Figures[cost.Jobs].Max > 0 || c.Failures != nil }
	if !slices.ContainsFunc(c.Columns, hasResult) {
		return nil, fmt.Errorf("%s has no jobs to measure, since no produce succeeds", f.file)
	}
	return c, nil
}

// measureRun plays a run with its costs. A violation would cut those short, so a run that has one
// gets the costs of a second run that goes on after it.
func measureRun(r *scenario.Run) workload.Result {
	r.Measures = true
	result := workload.Run(workload.Playing(r))
	if _, isViolation := errors.AsType[*model.Violation](r.Err); isViolation {
		lenient := *r.Scenario
		lenient.Allow = []string{string(model.Promise), string(model.Durability), string(model.Design)}
		again := &scenario.Run{Scenario: &lenient, Seed: r.Seed, Measures: true}
		workload.Run(workload.Playing(again))
		r.Costs = again.Costs
	}
	return result
}

func (f *runFlags) columnOf(t *scenario.Table) cost.Column {
	var samples []cost.Sample
	for _, r := range t.Runs {
		if r.Costs != nil {
			samples = append(samples, r.Costs)
		}
	}
	column := cost.Column{Setting: f.setting.String(), Measured: len(samples), Figures: cost.Summarize(samples)}
	for _, found := range t.Findings() {
		failure := cost.Failure{Kind: found.Kind, Detail: found.Detail, Runs: len(t.Runs)}
		if len(found.Runs) > 0 {
			failure.Runs, failure.Replay = len(found.Runs), f.replayLine(found.Runs[0])
		}
		column.Failures = append(column.Failures, failure)
	}
	return column
}

// measureOther has the build of --against, if there is one, measure the seeds of c. It returns a
// column for each setting.
func (f *runFlags) measureOther(ctx context.Context, c *cost.Comparison) ([]cost.Column, error) {
	if f.against == "" {
		return nil, nil
	}
	program := f.against
	if filepath.Base(program) == program { // a file here, and not a command in PATH
		program = "." + string(filepath.Separator) + program
	}
	args := []string{"run", "--costs", "--json", fmt.Sprint("--seeds=", c.Seeds)}
	child := exec.CommandContext(ctx, program, slices.Concat(args, f.passed, []string{"--", f.file})...)
	var stdout, stderr bytes.Buffer
	child.Stdout, child.Stderr = &stdout, &stderr
	if err := child.Run(); child.ProcessState == nil {
		return nil, fmt.Errorf("--against: %w; build the other version with: go build -o %s ./cmd/narad-sim", err, f.against)
	}

	var other cost.Comparison
	if err := json.Unmarshal(stdout.Bytes(), &other); err != nil {
		said, _, _ := strings.Cut(strings.TrimSpace(stderr.String()), "\n")
		return nil, fmt.Errorf("--against: %s has measured nothing (%s); it must be a narad-sim that has "+
			`"run --costs", and knows this scenario's words and settings`, f.against, cmp.Or(said, child.ProcessState.String()))
	}
	if other.Format != cost.Format || len(other.Columns) != len(f.settings) {
		return nil, fmt.Errorf("--against: %s reports costs in format %d, and this build in format %d; "+
			"build both from the same release", f.against, other.Format, cost.Format)
	}
	for i := range other.Columns {
		other.Columns[i].Build = filepath.Base(f.against)
	}
	return other.Columns, nil
}
