package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"narad/sim/campaign"
	"narad/sim/scenario"
	"narad/sim/workload"
)

// generated is single for the profiles that play scenarios. It writes a seed's scenario to a file,
// after shrinking it if it fails, and then does what "narad-sim run" does with that file.
func generated(f flags) int {
	a, start := f.failure, time.Now()
	if a.until != 0 || a.neighbours != 0 {
		return usageError("narad-sim", errors.New("a scenario has no --until or --neighbours"))
	}
	tuneGC(1)
	text, seed := f.campaign.Profile.Scenario(f.seed), f.seed
	r := workload.Run(workload.Options{Profile: f.campaign.Profile, Seed: seed, Allow: allowed})
	v := verdict{what: fmt.Sprint("seed ", seed)}
	v.classes.add(r.Allowed, r.Err)
	if r.Err != nil {
		text, seed = shrinkScenario(text, r, a)
		text = fmt.Sprintf("# Fails with --seed %d: %s\n%s", seed, campaign.Fingerprint(r.Err), text)
	}

	run := runFlags{
		file: cmp.Or(a.out, scenarioPath(f.seed, text)),
		seed: seed, report: a.report, explain: a.explain, mutant: f.mutant,
	}
	s, err := scenario.Parse(run.file, text)
	if err != nil {
		return cannotRun(err)
	}
	s.Allow = allowed
	if err := os.WriteFile(run.file, []byte(text), 0o644); err != nil {
		return cannotRun(err)
	}
	fmt.Printf("wrote %s:\n\n%s\n", run.file, text)
	if _, err := run.replay(os.Stdout, s); err != nil {
		return cannotRun(err)
	}

	if r.Err != nil {
		kind := kindOf(r.Err)
		if f.hunt {
			kind += " caught " + planted
		}
		v.fail(run.replayLine(&scenario.Run{Scenario: s, Seed: seed}), kind)
	}
	v.took = f.searched + time.Since(start)
	return v.write(os.Stdout)
}

// shrinkScenario shrinks the scenario of a failed run within the budget, or until an interrupt.
func shrinkScenario(text string, r workload.Result, a failureFlags) (_ string, seed uint64) {
	step("shrinking seed %d for up to %v; Ctrl-C keeps the shortest scenario so far", r.Seed, a.budget)
	ctx, stop := untilInterrupt()
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, a.budget)
	defer cancel()
	bar, runs := newProgress(a.runs, "runs"), 0
	defer bar.clear()
	return campaign.ShrinkScenario(ctx, text, r.Seed, r.Err, allowed, func(steps int) {
		if runs++; runs >= a.runs {
			cancel()
		}
		bar.set(runs, "trying %d steps", steps)
	})
}

// scenarioPath returns the default name for a seed's scenario. The file is meant to be edited, so
// one that has a different text is kept.
func scenarioPath(seed uint64, text string) string {
	path := fmt.Sprintf("seed-%d.txt", seed)
	for n := 2; ; n++ {
		if old, err := os.ReadFile(path); err != nil || string(old) == text {
			return path
		}
		path = fmt.Sprintf("seed-%d-%d.txt", seed, n)
	}
}
