package main

import (
	"html/template"
	"io"
	"strings"

	"narad/internal/webstyle"
	"narad/sim/history"
)

// historyPage is the HTML report of narad-sim check.
type historyPage struct {
	What     string
	Failures []string // as in the verdict
	*history.Verdict
}

var historyTemplate = template.Must(template.New("").Parse(`<!DOCTYPE html>
<html lang="en"><meta charset="utf-8"><title>narad-sim check</title>
<style>` + webstyle.CSS + `
.passed { color: var(--good) } .failed { color: var(--bad) } iframe { height: 30em }</style>
<body class="report">
<h1>narad-sim check: <span class="{{if .Failures}}failed">FAILED{{else}}passed">passed{{end}}</span></h1>
<p>{{.What}}{{range .Failures}}; {{.}}{{end}}</p>
<h2>What was judged</h2><pre>{{.Tally.String}}</pre>
{{range .Examples}}<h2>{{.Error}}</h2><pre>{{.Story}}</pre><p>Hint: {{.Hint}}</p>
{{with .Drawing}}<iframe srcdoc="{{.}}"></iframe>{{end}}{{end}}
{{with .Violations}}<h2>The first {{len .}} violations</h2>
<ol class="mono">{{range .}}<li>{{.Error}}</li>{{end}}</ol>{{end}}
</html>
`))

// write writes the report as one self-contained page.
func (p historyPage) write(w io.Writer) error {
	type example struct {
		*history.Violation
		Drawing string
	}
	var examples []example
	for _, v := range firstOfEachRule(p.Violations) {
		var drawing strings.Builder
		if err := v.Draw(&drawing); err != nil {
			return err
		}
		examples = append(examples, example{v, drawing.String()})
	}
	return historyTemplate.Execute(w, struct {
		historyPage
		Examples []example
	}{p, examples})
}
