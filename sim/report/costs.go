package report

import (
	_ "embed"
	"html/template"
	"io"

	"narad/internal/webstyle"
	"narad/sim/cost"
)

//go:embed costs.html
var costsHTML string

// costsTemplate shares the "style" block of the simulator's page.
var costsTemplate = template.Must(template.Must(pageTemplate.Clone()).New("costs").Parse(costsHTML))

// plot has a bar for each column of one figure.
type plot struct {
	Label string
	Bars  []bar
}

// bar has a figure's mean and range as percentages of its plot's width.
type bar struct {
	Title          string
	Value          *cost.Spread
	Mean, Min, Max float64
}

// CostsHTML writes a comparison as one self-contained file, with a plot for each figure.
func CostsHTML(w io.Writer, c *cost.Comparison) error {
	var plots []plot
	for _, row := range c.Rows() {
		top := 0.0
		for _, s := range row.Cells {
			if s != nil {
				top = max(top, s.Max)
			}
		}
		if row.IsFile || top == 0 {
			continue
		}
		p := plot{Label: row.Label}
		for i, s := range row.Cells {
			b := bar{Title: c.Columns[i].Title(), Value: s}
			if s != nil {
				b.Mean, b.Min, b.Max = 100*s.Mean/top, 100*s.Min/top, 100*s.Max/top
			}
			p.Bars = append(p.Bars, b)
		}
		plots = append(plots, p)
	}
	return costsTemplate.Execute(w, struct {
		*cost.Comparison
		Plots []plot
		Style template.CSS
	}{c, plots, template.CSS(webstyle.CSS)})
}
