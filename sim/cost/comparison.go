package cost

import (
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"

	"github.com/dustin/go-humanize"
)

// Format is the version of a Comparison's JSON, through which two builds are compared. It changes
// if a figure gets another meaning.
const Format = 1

// Comparison is the costs of one scenario with several settings or builds.
type Comparison struct {
	Format   int      `json:"format"`
	Scenario string   `json:"scenario"`
	First    uint64   `json:"first_seed"`
	Seeds    int      `json:"seeds"`
	Columns  []Column `json:"columns"`
}

// Column is the costs with one setting and one build.
type Column struct {
	Build   string `json:"build,omitempty"`   // "" unless builds are compared
	Setting string `json:"setting,omitempty"` // such as "commit-interval=1s"
	// Measured is how many runs got through their last step, whether or not they failed.
	Measured int               `json:"measured_runs"`
	Failures []Failure         `json:"failures,omitempty"`
	Figures  map[Figure]Spread `json:"figures"`
}

// Failure is one way in which some runs of a column have failed.
type Failure struct {
	Kind   string `json:"kind"`
	Detail string `json:"detail"` // of the first run
	Runs   int    `json:"runs"`
	Replay string `json:"replay,omitempty"` // a command
}

// Spread is a figure over the seeds.
type Spread struct {
	Mean   float64           `json:"mean"`
	Min    float64           `json:"min"`
	Max    float64           `json:"max"`
	ByFile map[string]Spread `json:"by_file,omitempty"`
}

// Summarize returns the spread of each figure over the samples that have it.
func Summarize(samples []Sample) map[Figure]Spread {
	parts := Sample{}
	for _, s := range samples {
		maps.Copy(parts, s)
	}
	// A run that could not be drained is likely the one that has lost the most.
	isUndrained := func(s Sample) bool {
		_, drained := s[Part{Figure: UndoneAcks}]
		return !drained && s[Part{Figure: Jobs}] > 0
	}
	if slices.ContainsFunc(samples, isUndrained) {
		delete(parts, Part{Figure: Duplicates})
		delete(parts, Part{Figure: UndoneAcks})
	}
	figures := map[Figure]Spread{}
	for _, f := range labels {
		if _, found := parts[Part{Figure: f.Figure}]; !found {
			continue
		}
		total := spreadOf(samples, Part{Figure: f.Figure})
		total.ByFile = map[string]Spread{}
		for part := range parts { // order-free: fills a map
			if part.Figure == f.Figure && part.File != "" {
				total.ByFile[part.File] = spreadOf(samples, part)
			}
		}
		figures[f.Figure] = total
	}
	return figures
}

func spreadOf(samples []Sample, part Part) Spread {
	var values []float64
	var sum float64
	for _, s := range samples {
		if _, found := s[Part{Figure: part.Figure}]; found {
			values, sum = append(values, s[part]), sum+s[part]
		}
	}
	return Spread{Mean: sum / float64(len(values)), Min: slices.Min(values), Max: slices.Max(values)}
}

// String returns the mean, and the range unless all seeds agree.
func (s Spread) String() string {
	if low, high := number(s.Min), number(s.Max); low != high {
		return fmt.Sprintf("%s (%s–%s)", number(s.Mean), low, high)
	}
	return number(s.Mean)
}

// number formats x with three significant digits, but with all before the point and at most four
// after it.
func number(x float64) string {
	if x >= 100 || x == 0 {
		return humanize.Comma(int64(math.Round(x)))
	}
	text := strconv.FormatFloat(x, 'f', min(2-int(math.Floor(math.Log10(x))), 4), 64)
	return strings.TrimSuffix(strings.TrimRight(text, "0"), ".")
}

// Title names the column.
func (c Column) Title() string {
	if c.Build == "" && c.Setting == "" {
		return "mean (range)"
	}
	return strings.TrimSpace(c.Build + " " + c.Setting)
}

// Row is one line of a comparison.
type Row struct {
	Label   string
	Meaning string    // a sentence that defines the figure; "" for a kind of file
	IsFile  bool      // it is a part of the last row that is not
	Cells   []*Spread // by column; nil where the figure was not measured
}

// minDifference is the share of the larger mean below which two columns count as alike.
const minDifference = 0.05

// Difference returns how far apart the means of two columns are at most, as a share of the larger.
// It leaves out what chance may explain: it is 0 unless all seeds of one column exceed all seeds of
// the other, and the means differ by 5%.
func (r Row) Difference() (share float64) {
	for _, high := range r.Cells {
		for _, low := range r.Cells {
			if high != nil && low != nil && high.Min > low.Max {
				share = max(share, 1-low.Mean/high.Mean)
			}
		}
	}
	if share < minDifference {
		return 0
	}
	return share
}

// Rows returns each figure that some column has, followed by the kinds of files that matter to it.
func (c *Comparison) Rows() (rows []Row) {
	for _, f := range labels {
		total, files := c.row(f.Figure, ""), map[string]Spread{}
		if !slices.ContainsFunc(total.Cells, func(s *Spread) bool { return s != nil }) {
			continue
		}
		total.Label, total.Meaning = f.text, f.meaning
		rows = append(rows, total)
		for _, column := range c.Columns {
			maps.Copy(files, column.Figures[f.Figure].ByFile)
		}
		for _, file := range slices.Sorted(maps.Keys(files)) {
			if r := c.row(f.Figure, file); r.matters(total) {
				rows = append(rows, r)
			}
		}
	}
	return rows
}

func (c *Comparison) row(f Figure, file string) Row {
	r := Row{Label: file, IsFile: file != ""}
	for _, column := range c.Columns {
		s, found := column.Figures[f]
		if r.IsFile {
			s = s.ByFile[file]
		}
		if r.Cells = append(r.Cells, nil); found {
			r.Cells[len(r.Cells)-1] = &s
		}
	}
	return r
}

// A kind of file gets a row if it has minShare of some column's total, or if all seeds of one
// column exceed all seeds of another by the factor minChange.
const minShare, minChange = 0.01, 1.25

func (r Row) matters(total Row) bool {
	highestMin, lowestMax := 0.0, math.Inf(1)
	for i, s := range r.Cells {
		if s == nil {
			continue
		}
		if s.Mean > minShare*total.Cells[i].Mean {
			return true
		}
		highestMin, lowestMax = max(highestMin, s.Min), min(lowestMax, s.Max)
	}
	return highestMin > minChange*lowestMax
}

// WriteTable writes the comparison as plain text.
func (c *Comparison) WriteTable(out io.Writer) {
	w := tabwriter.NewWriter(out, 0, 0, 3, ' ', 0)
	defer w.Flush()
	for _, column := range c.Columns {
		fmt.Fprint(w, "\t", column.Title())
	}
	fmt.Fprintln(w)
	for _, r := range c.Rows() {
		if r.IsFile {
			fmt.Fprint(w, "  ")
		}
		fmt.Fprint(w, r.Label)
		for _, s := range r.Cells {
			if s == nil {
				fmt.Fprint(w, "\t–")
			} else {
				fmt.Fprint(w, "\t", s)
			}
		}
		fmt.Fprintln(w)
	}
}
