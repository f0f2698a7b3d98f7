package main

import (
	"fmt"
	"html/template"
	"io"
	"strings"

	"github.com/dustin/go-humanize/english"

	"narad/internal/webstyle"
	"narad/sim/history"
)

// historyPage is the HTML report of a command that judges a history.
type historyPage struct {
	Command  string
	Figures  string // may be empty
	What     string
	Failures []string // as in the verdict
	*history.Verdict
}

var historyTemplate = template.Must(template.New("").Parse(`<!DOCTYPE html>
<html lang="en"><meta charset="utf-8"><title>narad-sim {{.Command}}</title>
<style>` + webstyle.CSS + `
.passed { color: var(--good) } .failed { color: var(--bad) } iframe { height: 30em }</style>
<body class="report">
<h1>narad-sim {{.Command}}: <span class="{{if .Failures}}failed">FAILED{{else}}passed">passed{{end}}</span></h1>
<p>{{.What}}{{range .Failures}}; {{.}}{{end}}</p>
{{with .Figures}}<pre>{{.}}</pre>{{end}}
<h2>What was judged</h2><pre>{{.Tally.String}}</pre>
{{range .Examples}}<h2>{{.Error}}</h2><pre>{{.Story}}</pre>{{with .Hint}}<p>Hint: {{.}}</p>{{end}}
{{with .Drawing}}<iframe srcdoc="{{.}}"></iframe>{{end}}{{end}}
{{with .Violations}}<h2>The first {{len .}} violations</h2>
<ol class="mono">{{range .}}<li>{{.Error}}</li>{{end}}</ol>{{end}}
</html>
`))

// judge prints the result of the check and adds its failures to v, with next as the command that
// explains them. It writes the report too, unless file is "".
func (p historyPage) judge(out io.Writer, v *verdict, next, file string) error {
	explainViolations(out, p.Violations)
	fmt.Fprint(out, p.Tally.String())

	var rules []string
	for _, broken := range p.Violations {
		rules = append(rules, broken.Rule)
	}
	if len(rules) > 0 {
		v.fail(next, tally(rules, "place")...)
	}
	if p.Undecided > 0 {
		v.fail("", english.Plural(p.Undecided, "history check", "")+" timed out")
	}

	if file == "" {
		return nil
	}
	p.What, p.Failures = v.what, v.failures
	if err := writeFileWith(file, p.write); err != nil {
		return err
	}
	fmt.Fprintln(out, "wrote", file)
	return nil
}

// write writes the report as one self-contained page.
func (p historyPage) write(w io.Writer) error {
	type example struct {
		*history.Violation
		Drawing string
	}
	var examples []example
	for _, v := range firstOfEachRule(p.Violations) {
		var drawing strings.Builder
		if len(v.Calls) > 0 { // the clients' own objections have none
			if err := v.Draw(&drawing); err != nil {
				return err
			}
		}
		examples = append(examples, example{v, drawing.String()})
	}
	return historyTemplate.Execute(w, struct {
		historyPage
		Examples []example
	}{p, examples})
}
