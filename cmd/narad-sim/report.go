package main

import (
	"bytes"
	"fmt"
	"io"
	"os"

	"github.com/dustin/go-humanize"

	"narad/sim"
	"narad/sim/campaign"
	"narad/sim/report"
	"narad/sim/shrink"
	"narad/sim/workload"
)

// show runs the case and produces the output selected by --until, --explain and --report. patch is
// the planted mutant's patch, if any.
func show(c campaign.Case, a failureFlags, patch string) (workload.Result, error) {
	o := c.Options()
	o.Watch = &workload.Watch{Until: a.until}
	r := report.Record(c, o)
	r.Patch = patch
	r.PlanFile = a.plan
	if a.shrink {
		r.PlanFile = planPath(c, a)
	}

	if a.until != 0 {
		fmt.Print(r.State)
	} else if r.Result.Err != nil {
		step("explaining the failure")
		if err := r.Explore(); err != nil {
			return r.Result, err
		}
	}
	if a.explain {
		r.Explain(os.Stdout)
		fmt.Println()
	}

	if a.report == "" {
		return r.Result, nil
	}
	return r.Result, writeReport(r, a.report)
}

func writeReport(r *report.Recording, file string) error { return writePage(os.Stdout, file, r.HTML) }

// writePage writes an HTML file, and says so on out.
func writePage(out io.Writer, file string, render func(io.Writer) error) error {
	var page bytes.Buffer
	if err := render(&page); err != nil {
		return err
	}
	if err := os.WriteFile(file, page.Bytes(), 0o644); err != nil {
		return err
	}
	fmt.Fprintf(out, "wrote %s, %s; open it in a browser\n", file, humanize.IBytes(uint64(page.Len())))
	return nil
}

// divergence runs a seed twice in lockstep and describes the first difference.
func divergence(seed uint64, p workload.Profile) string {
	d := shrink.Compare(func(t *sim.Trace) {
		workload.Run(workload.Options{Seed: seed, Profile: p, Watch: &workload.Watch{Trace: *t}})
	})
	if d == nil {
		return fmt.Sprintf("seed %d: two more runs were identical\n", seed)
	}
	return fmt.Sprintf("seed %d: %v", seed, d)
}
