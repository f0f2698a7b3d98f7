package main

import (
	"cmp"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"time"

	"narad/sim/campaign"
	"narad/sim/shrink"
	"narad/sim/workload"
)

// shrinkCase minimizes c and writes the result to a plan file. An interrupt stops the search and
// keeps the best case so far.
func shrinkCase(c *campaign.Case, a failureFlags) error {
	before := workload.Run(recording(*c))
	if before.Err == nil {
		return errors.New("this run passes, so there is nothing to shrink")
	}
	step("shrinking seed %d for up to %v; Ctrl-C keeps the smallest run so far", c.Seed, a.budget)
	ctx, stop := untilInterrupt()
	defer stop()
	bar := newProgress(a.runs, "runs")
	report := func(p shrink.Progress) {
		bar.set(p.Runs, "%s: %d choices, %d non-zero, weight %d", p.Pass, p.Choices, p.NonZero, p.Weight)
	}
	options := shrink.Options{Runs: a.runs, Time: a.budget, Progress: report}
	small, found, err := campaign.Shrink(ctx, *c, options)
	bar.clear()
	if err != nil {
		return err
	}

	small.Commit = commit()
	path := planPath(small, a)
	if err := writeCase(small, path); err != nil {
		return err
	}
	*c = small

	after := workload.Run(recording(small))
	fmt.Print(beforeAfter(before, after, len(found.Input.Choices)))
	end := "no smaller case found"
	if !found.Done {
		end = "cut short, so more --budget or --runs may shrink it further"
	}
	fmt.Printf("\n%d runs in %v, %d reductions; %s\n",
		found.Runs, found.Elapsed.Round(time.Millisecond), found.Accepted, end)
	failure, _, _ := strings.Cut(fmt.Sprint(after.Err), "\n") // the rest is a stack or a story
	fmt.Printf("still fails: %s\nwrote %s\n", failure, path)
	return nil
}

// planPath returns the name of the plan file to write.
func planPath(c campaign.Case, a failureFlags) string {
	return cmp.Or(a.out, fmt.Sprintf("seed-%d.json", c.Seed))
}

// recording returns the options that run c and record its choices.
func recording(c campaign.Case) workload.Options {
	o := c.Options()
	o.Record = true
	return o
}

// beforeAfter compares a run with its shrunk version. choices is the number of choices stored in
// the plan; all later choices are 0.
func beforeAfter(before, after workload.Result, choices int) string {
	text := fmt.Sprintf("%-20s %12s %12s\n", "", "before", "after")
	row := func(name string, a, b any) { text += fmt.Sprintf("%-20s %12v %12v\n", name, a, b) }
	row("choices", len(before.Choices), choices)
	row("  non-zero", nonZero(before.Choices), nonZero(after.Choices))
	row("steps", before.Stats.Steps, after.Stats.Steps)
	row("simulated time", before.Simulated.Round(time.Millisecond), after.Simulated.Round(time.Millisecond))
	row("client operations", before.Operations, after.Operations)
	row("messages attempted", before.Tried, after.Tried)
	row("strikes", before.Used.Strikes, after.Used.Strikes)
	row("node and disk faults", before.Faults(), after.Faults())
	row("  process crashes", before.Stats.ProcessCrashes, after.Stats.ProcessCrashes)
	row("  power losses", before.Stats.PowerLosses, after.Stats.PowerLosses)
	row("  pauses", before.Stats.Pauses, after.Stats.Pauses)
	row("graceful stops", before.GracefulStops, after.GracefulStops)
	row("boots", before.Stats.Boots, after.Stats.Boots)
	return text
}

func nonZero(choices []uint32) (n int) {
	for _, c := range choices {
		if c != 0 {
			n++
		}
	}
	return n
}

// neighbours prints the decisions that the failure depends on.
func neighbours(c campaign.Case, count int) error {
	start := time.Now()
	options := shrink.NeighbourOptions{Count: count, Workers: runtime.GOMAXPROCS(0)}
	decisions, err := campaign.Neighbours(c, options)
	if errors.Is(err, shrink.ErrPasses) {
		return errors.New("this run passes, so there is no failure to analyse")
	}
	if err != nil {
		return err
	}
	runs := 0
	var decisive, rest []shrink.Decision
	for _, d := range decisions {
		runs += d.Tried
		if d.Decisive() {
			decisive = append(decisive, d)
		} else {
			rest = append(rest, d)
		}
	}
	fmt.Printf("%d decisions varied one at a time in %d runs and %v\n",
		len(decisions), runs, time.Since(start).Round(time.Millisecond))
	fmt.Printf("\ndecisive: every alternative avoided this failure\n")
	printDecisions(decisive)
	fmt.Printf("\nothers\n")
	printDecisions(rest)
	return nil
}

func printDecisions(list []shrink.Decision) {
	if len(list) == 0 {
		fmt.Println("  none")
	}
	for _, d := range list {
		fmt.Printf("  %14.9f  %-26s %-34s %d of %d; gone in %d of %d",
			d.At.Seconds(), d.Task, d.Site, d.Value, d.N, d.Gone, d.Tried)
		if d.Other > 0 {
			fmt.Printf(", %d with another failure", d.Other)
		}
		if d.Then != "" {
			fmt.Printf("; then: %s", shorten(d.Then, 90))
		}
		fmt.Println()
	}
}

// shorten cuts s to n characters and marks the cut.
func shorten(s string, n int) string {
	if r := []rune(s); len(r) > n {
		return string(r[:n]) + "…"
	}
	return s
}
