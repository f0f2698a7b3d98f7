package report

import (
	"cmp"
	_ "embed"
	"html/template"
	"io"
	"slices"

	"narad/internal/webstyle"
	"narad/sim/cost"
)

//go:embed costs.html
var costsHTML string

// costsTemplate shares the "style" block of the simulator's page.
var costsTemplate = template.Must(template.Must(pageTemplate.Clone()).New("costs").Parse(costsHTML))

// plot has a bar for each column of one figure.
type plot struct {
	cost.Row
	Bars []bar
}

// plotGroup is the plots under one heading.
type plotGroup struct {
	Title, About string
	Plots        []plot
}

// bar has a figure's mean and range as percentages of its plot's width.
type bar struct {
	Title          string
	Value          *cost.Spread
	Mean, Min, Max float64
}

// CostsHTML writes a comparison as one self-contained file, with a plot for each figure. Those in
// which the columns differ come first.
func CostsHTML(w io.Writer, c *cost.Comparison) error {
	return costsTemplate.Execute(w, struct {
		*cost.Comparison
		Groups []plotGroup
		Style  template.CSS
	}{c, plotGroups(c), template.CSS(webstyle.CSS)})
}

func plotGroups(c *cost.Comparison) []plotGroup {
	var different, alike []plot
	for _, row := range c.Rows() {
		switch p, ok := plotOf(c, row); {
		case !ok:
		case row.Difference() > 0:
			different = append(different, p)
		default:
			alike = append(alike, p)
		}
	}
	if len(c.Columns) < 2 {
		return []plotGroup{{Title: "Figures", Plots: alike}}
	}
	slices.SortStableFunc(different, func(a, b plot) int {
		return cmp.Compare(b.Difference(), a.Difference())
	})
	return []plotGroup{
		{"What differs", "The ranges do not overlap, and the means are at least 5% apart. " +
			"The largest ratio comes first.", different},
		{"No clear difference", "The ranges overlap, or the means are close.", alike},
	}
}

// plotOf returns the plot of a row. A kind of file has none, nor has a figure that is always 0.
func plotOf(c *cost.Comparison, row cost.Row) (p plot, ok bool) {
	top := 0.0
	for _, s := range row.Cells {
		if s != nil {
			top = max(top, s.Max)
		}
	}
	if row.IsFile || top == 0 {
		return p, false
	}
	p.Row = row
	for i, s := range row.Cells {
		b := bar{Title: c.Columns[i].Title(), Value: s}
		if s != nil {
			b.Mean, b.Min, b.Max = 100*s.Mean/top, 100*s.Min/top, 100*s.Max/top
		}
		p.Bars = append(p.Bars, b)
	}
	return p, true
}
