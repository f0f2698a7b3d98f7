// Package report renders benchmark results as text, Markdown, JSON, or a self-contained HTML page
// with plots. Each report also describes the machine, because the numbers mean nothing without it.
//
// This package is not a stable API.
package report

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"
)

// Report holds the results of one benchmark run.
type Report struct {
	Name     string    `json:"name"`    // name of the benchmark
	Command  string    `json:"command"` // command that repeats the run
	Program  string    `json:"program"` // hash of the benchmark binary; see [Program]
	Started  time.Time `json:"started"`
	Seconds  float64   `json:"seconds"` // duration of the run
	Machine  Machine   `json:"machine"`
	Sections []Section `json:"sections"`
}

// Section holds the results of one experiment.
type Section struct {
	Title string `json:"title"`
	// Answer holds preformatted lines that are shown before the rest of the report.
	Answer []string `json:"answer,omitempty"`
	// Conclusion is the result in one line, with which a terminal's output ends.
	Conclusion string   `json:"conclusion,omitempty"`
	Notes      []string `json:"notes,omitempty"`
	Table      Table    `json:"table"`
	Plots      []Plot   `json:"plots,omitempty"`
	Data       any      `json:"data,omitempty"` // unrounded values behind the table
}

// Answer returns the answers of all sections as text, or "" if there are none.
func (r *Report) Answer() string {
	var lines []string
	for _, s := range r.Sections {
		lines = append(lines, s.Answer...)
	}
	return strings.Join(lines, "\n")
}

// Conclusion returns the last section's conclusion, or "" if there is none.
func (r *Report) Conclusion() string {
	if len(r.Sections) == 0 {
		return ""
	}
	return r.Sections[len(r.Sections)-1].Conclusion
}

// Table holds formatted rows.
type Table struct {
	Columns []string   `json:"columns"`
	Rows    [][]string `json:"rows"`
}

// Add appends a row, rounding floats and durations to three significant digits.
func (t *Table) Add(cells ...any) {
	row := make([]string, len(cells))
	for i, c := range cells {
		row[i] = Cell(c)
	}
	t.Rows = append(t.Rows, row)
}

// Cell formats a value for a table.
func Cell(v any) string {
	switch v := v.(type) {
	case string:
		return v
	case float64:
		return Number(v)
	case Ratio:
		return Number(float64(v))
	case time.Duration:
		return Duration(v)
	default:
		return fmt.Sprint(v)
	}
}

// Plot is a line chart of several series.
type Plot struct {
	Title  string   `json:"title"`
	X      string   `json:"x"` // label and unit
	Y      string   `json:"y"`
	LogX   bool     `json:"log_x,omitempty"` // logarithmic axis; points with x ≤ 0 are omitted
	LogY   bool     `json:"log_y,omitempty"`
	Series []Series `json:"series"`
	Limit  *Limit   `json:"limit,omitempty"`
}

// Limit is a labelled horizontal line.
type Limit struct {
	Name string  `json:"name"`
	Y    float64 `json:"y"`
}

// Series is one line of a plot.
type Series struct {
	Name   string       `json:"name"`
	Points [][2]float64 `json:"points"`           // x and y, ascending in x
	Ranges [][3]float64 `json:"ranges,omitempty"` // x, and the lowest and highest y there
}

// Add appends a point to a series, creating the series if necessary. It ignores NaN and infinite
// points, which stand for failed measurements.
func (p *Plot) Add(series string, x, y float64) {
	if !finite(x) || !finite(y) {
		return
	}
	for i := range p.Series {
		if p.Series[i].Name == series {
			p.Series[i].Points = append(p.Series[i].Points, [2]float64{x, y})
			return
		}
	}
	p.Series = append(p.Series, Series{Name: series, Points: [][2]float64{{x, y}}})
}

// AddRange is like Add for a point that stands for the values from low to high.
func (p *Plot) AddRange(series string, x, y, low, high float64) {
	p.Add(series, x, y)
	for i := range p.Series {
		if s := &p.Series[i]; s.Name == series && finite(x) && finite(low) && finite(high) {
			s.Ranges = append(s.Ranges, [3]float64{x, low, high})
		}
	}
}

// WriteJSON writes the report as JSON.
func (r *Report) WriteJSON(w io.Writer) error {
	e := json.NewEncoder(w)
	e.SetIndent("", "  ")
	return e.Encode(r)
}

// Read parses a report written by WriteJSON.
func Read(r io.Reader) (*Report, error) {
	var rep Report
	if err := json.NewDecoder(r).Decode(&rep); err != nil {
		return nil, fmt.Errorf("report: %w", err)
	}
	return &rep, nil
}
