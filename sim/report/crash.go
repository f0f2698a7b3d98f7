package report

import (
	_ "embed"
	"html/template"
	"io"

	"narad/internal/webstyle"
	"narad/sim/crash"
)

//go:embed crash.html
var crashHTML string

// crashTemplate shares the "style" block of the simulator's page.
var crashTemplate = template.Must(template.Must(pageTemplate.Clone()).New("crash").Parse(crashHTML))

// CrashHTML writes the result of a crash test as one self-contained file.
func CrashHTML(w io.Writer, r *crash.Result) error {
	return crashTemplate.Execute(w, struct {
		*crash.Result
		Style template.CSS
	}{r, template.CSS(webstyle.CSS)})
}
