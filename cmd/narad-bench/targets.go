package main

import (
	"fmt"

	"narad/bench/load"
	"narad/bench/report"
)

// targetTable compares measured numbers with their targets.
type targetTable struct{ report.Section }

func newTargetTable() *targetTable {
	return &targetTable{report.Section{Title: "Targets", Table: report.Table{
		Columns: []string{"", "target", "measured", "met"},
	}}}
}

// atLeast adds a row for a figure that should be at least want.
func (t *targetTable) atLeast(name string, want, got float64) {
	t.row(name, "≥ ", want, got, got >= want)
}

// atMost adds a row for a figure that should be at most want.
func (t *targetTable) atMost(name string, want, got float64) {
	t.row(name, "≤ ", want, got, got <= want)
}

func (t *targetTable) row(name, sign string, want, got float64, met bool) {
	t.Table.Add(name, sign+report.Number(want), got, map[bool]string{true: "yes", false: "no"}[met])
}

// targets compares all results with the project's performance targets, which assume a two-core
// machine that also runs the client.
func targets(reports []*report.Report) *report.Report {
	t := newTargetTable()
	t.produce(reports)
	t.flow(reports)
	t.wait(reports)
	t.retries(reports)
	r := &report.Report{
		Name: "targets", Command: commandLine(), Started: reports[0].Started,
		Machine: reports[0].Machine, Sections: []report.Section{t.Section},
	}
	for _, part := range reports {
		r.Seconds += part.Seconds
	}
	return r
}

func (t *targetTable) produce(reports []*report.Report) {
	for _, c := range data[contest](reports, "floor", floorTitle) {
		t.atLeast(fmt.Sprintf("produce over HTTP ÷ floor, %d clients", c.Clients), 0.9, float64(c.Ratio))
	}
}

func (t *targetTable) flow(reports []*report.Report) {
	for _, r := range data[load.Result](reports, "load", load.HTTPTitle) {
		switch s := r.Spec; {
		case s.Mode == load.Produce && s.Batch == 100:
			t.atLeast("batches of 100 × 256 B produced over HTTP, messages a second", 300_000, r.Produced)
		case s.Mode == load.Full && s.Batch == 1 && s.Clients == 64:
			t.atLeast("full flow over HTTP, 64 clients", 10_000, r.Acked)
		case s.Mode == load.Full && s.Batch == 1 && s.Clients == 256:
			t.atLeast("full flow over HTTP, 256 clients", 13_000, r.Acked)
		case s.Mode == load.Full && s.Batch == 32:
			t.atLeast("full flow over HTTP, batches of 32, 16 clients", 40_000, r.Acked)
		case s.Mode == load.Full && s.Batch == 100:
			t.atLeast("full flow over HTTP, batches of 100 × 256 B", 150_000, r.Acked)
		}
	}
}

func (t *targetTable) wait(reports []*report.Report) {
	for _, r := range data[load.Result](reports, "load", load.LatencyTitle) {
		if r.Spec.Rate != 100 || r.Through.Count == 0 {
			continue
		}
		name := fmt.Sprintf("end to end at 100/s, %d more consumers, %d at other topics: ",
			r.Spec.Parked, r.Spec.Elsewhere)
		t.atMost(name+"p50, ms", 1.5, report.Milliseconds(r.Through.P50))
		t.atMost(name+"p99, ms", 5, report.Milliseconds(r.Through.P99))
	}
	for _, r := range data[load.Result](reports, "load", load.IdleTitle) {
		if r.Spec.Elsewhere > 0 {
			t.atMost(fmt.Sprintf("cores used while %d consumers wait", r.Spec.Elsewhere), 0.01, r.CoresUsed)
		}
	}
}

func (t *targetTable) retries(reports []*report.Report) {
	for _, c := range data[load.Comparison](reports, "retries", load.TrackedTitle) {
		if c.Figure == load.Throughput {
			t.atLeast("tracked ÷ plain, "+c.Of, 0.85, float64(c.Ratio))
		}
	}
	for _, c := range data[load.Comparison](reports, "retries", load.DelayedTitle) {
		if c.Figure == load.Throughput {
			t.atLeast("with delayed messages ÷ without, "+c.Of, 0.9, float64(c.Ratio))
		}
	}
	for _, c := range data[load.Comparison](reports, "retries", load.RestartTitle) {
		switch c.Figure {
		case load.Memory:
			t.atMost("extra MB for delayed messages, "+c.Of, 100, float64(c.Other-c.Base))
		case load.RestartTime:
			t.atMost("restart with delayed messages ÷ without, "+c.Of, 2, float64(c.Ratio))
		}
	}
}
