package width

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"narad/bench/report"
)

// maxGrowth is how much a cost per unit may grow at ten times the size.
const maxGrowth = 1.5

// Cost is what some work has cost in total.
type Cost struct {
	Units     float64 `json:"units"`
	ServerCPU float64 `json:"server_cpu_ns"`
	ClientCPU float64 `json:"client_cpu_ns"` // of the benchmark itself and of the commands that it ran
	IO        float64 `json:"io_bytes"`      // of the servers; as in load.Usage
	Memory    float64 `json:"memory_bytes"`  // added to the resident size of servers and commands
}

// resource is a column of the table.
type resource struct {
	name   string
	of     func(Cost) float64
	format func(float64) string
	// noise is the total below which differences mean nothing. A timer that happens to fire, or a
	// heap that is collected a little later, accounts for that much.
	noise float64
}

var resources = []resource{
	{"server CPU", func(c Cost) float64 { return c.ServerCPU }, nanoseconds, 10e6},
	{"client CPU", func(c Cost) float64 { return c.ClientCPU }, nanoseconds, 20e6},
	{"I/O", func(c Cost) float64 { return c.IO }, report.Bytes, 256 << 10},
	{"memory", func(c Cost) float64 { return c.Memory }, report.Bytes, 16 << 20},
}

func nanoseconds(ns float64) string { return report.Duration(time.Duration(ns)) }

// perUnit returns the median cost of a unit, where no total counts as less than floor.
func (res resource) perUnit(samples []Cost, floor float64) float64 {
	var values []float64
	for _, c := range samples {
		values = append(values, max(res.of(c), floor)/c.Units)
	}
	return report.Median(values)
}

// Result is a row's samples with one build, one for each round.
type Result struct {
	Name  string `json:"name"`
	Build string `json:"build"`
	Per   string `json:"per"`
	Size  int    `json:"usual_size"`
	Usual []Cost `json:"usual"`
	Large []Cost `json:"large"`
}

// growth returns a unit's cost at the large size, divided by that at the usual size.
func (r Result) growth(res resource) float64 {
	return res.perUnit(r.Large, res.noise) / res.perUnit(r.Usual, res.noise)
}

func (r Result) worstGrowth() (worst float64) {
	for _, res := range resources {
		worst = max(worst, r.growth(res))
	}
	return worst
}

// results returns those of a row's results that have samples at both sizes.
func (o Options) results(r *row) (results []Result) {
	for build, binary := range o.Narad {
		usual, large := r.samples[sampleKey{build, false}], r.samples[sampleKey{build, true}]
		if len(usual) > 0 && len(large) > 0 {
			results = append(results, Result{r.name, binary, r.feature.per, o.size(r.scene, false), usual, large})
		}
	}
	return results
}

// section returns the table. The builds of a row stay together, in the place of the first.
func (o Options) section(rows []*row) report.Section {
	var byRow [][]Result
	for _, r := range rows {
		if results := o.results(r); len(results) > 0 {
			byRow = append(byRow, results)
		}
	}
	slices.SortStableFunc(byRow, func(a, b []Result) int {
		return cmp.Compare(b[0].worstGrowth(), a[0].worstGrowth())
	})
	results := slices.Concat(byRow...)

	s := report.Section{Title: "Cost per unit of work at the larger size, and its growth", Data: results}
	s.Table.Columns = []string{"what grows: feature (interface)", "sizes", "per"}
	for _, res := range resources {
		s.Table.Columns = append(s.Table.Columns, res.name, "×")
	}
	s.Table.Columns = append(s.Table.Columns, "growth")
	marked := 0
	for _, r := range results {
		cells := []any{r.Name, fmt.Sprintf("%d → %d", r.Size, factor*r.Size), r.Per}
		if len(o.Narad) > 1 {
			cells[0] = r.Name + " " + r.Build
		}
		for _, res := range resources {
			cells = append(cells, res.format(res.perUnit(r.Large, 0)), fmt.Sprintf("%.2f", r.growth(res)))
		}
		growth := fmt.Sprintf("%.2f", r.worstGrowth())
		if r.worstGrowth() > maxGrowth {
			growth = "! " + growth
			marked++
		}
		s.Table.Add(append(cells, growth)...)
	}
	s.Notes = []string{
		"× is the cost per unit at the larger size, divided by that at the usual one. It is below 1 where " +
			"a fixed cost is spread over more units. Totals that are too small to tell apart count as equal.",
		"I/O is what the servers read and wrote, mostly in files, cached or not. Memory is what the work added to " +
			"the resident size of the servers and of a command.",
	}
	s.Conclusion = fmt.Sprintf("%d of %d rows grow more than %v times, with --seed %d --rounds %d",
		marked, len(results), maxGrowth, o.Seed, o.Rounds)
	return s
}
