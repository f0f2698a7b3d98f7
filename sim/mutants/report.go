package mutants

import (
	"bytes"
	"cmp"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"html/template"
	"os"
	"slices"
	"strings"
	"text/tabwriter"

	"narad/internal/webstyle"
)

// Status is what is known of a site.
type Status string

// The statuses. A site decides when dropping it would change the value of its expression.
const (
	Unreached Status = "unreached" // no run evaluated it
	Undecided Status = "undecided" // it was evaluated, but never decided
	Untried   Status = "untried"   // it decides, and its mutant was not run
	Survived  Status = "survived"
	Caught    Status = "caught"
)

// Finding is the result for one site.
type Finding struct {
	Site
	Status   Status `json:"status"`
	Selected bool   `json:"selected"` // its mutant counts in the score
	Decides  int    `json:"decides"`  // the runs of the survey in which it decided
	Tried    int    `json:"tried"`    // the runs of its mutant
	// Diverged counts the simulator runs that passed with a different trace. A survivor without any
	// may be equivalent; one with some has an effect that no check objects to.
	Diverged   int     `json:"diverged"`
	CPUSeconds float64 `json:"cpu_seconds"`
	Run        Run     `json:"run,omitzero"` // the run that failed, or else the first that diverged
	// By is the ID of a requirement, "check" for an unnumbered one, "assertion", "panic" or "hang".
	By        string `json:"by,omitempty"`
	Error     string `json:"error,omitempty"`
	Reproduce string `json:"reproduce"`

	// Tested is the site's status in its package's tests, or "" if they were not run. Test is the
	// one that caught its mutant.
	Tested Status `json:"tested,omitempty"`
	Test   string `json:"test,omitempty"`
}

// Missed reports whether the simulator is known not to catch the site's mutant.
func (f Finding) Missed() bool { return f.Status != Caught && f.Status != Untried }

// Verdict describes the status in a few words.
func (f Finding) Verdict() string {
	switch {
	case f.Test != "":
		return f.simulatorVerdict() + "; caught by " + f.Test
	case f.Tested != "":
		return fmt.Sprintf("%s; %s in unit tests", f.simulatorVerdict(), f.Tested)
	}
	return f.simulatorVerdict()
}

func (f Finding) simulatorVerdict() string {
	switch f.Status {
	case Caught:
		return fmt.Sprintf("caught by %s in %v", f.By, f.Run)
	case Survived:
		return fmt.Sprintf("survived %d of %d runs, %d diverged", f.Tried, f.Decides, f.Diverged)
	case Untried:
		return fmt.Sprintf("untried, decides in %d runs", f.Decides)
	}
	return string(f.Status)
}

// Figures are the counts for one kind of site in one package.
type Figures struct {
	Kind        Kind   `json:"kind"`
	Package     string `json:"package"` // "all" for the total
	Sites       int    `json:"sites"`
	NeverDecide int    `json:"never_decide"`
	Unreached   int    `json:"unreached"` // part of NeverDecide
	Mutants     int    `json:"mutants"`   // selected, whether or not they decide
	Caught      int    `json:"caught"`
	Crashed     int    `json:"crashed"` // the part of Caught that panicked or hung
	Survived    int    `json:"survived"`
	UnitTested  int    `json:"unit_tested"` // missed by the simulator, and caught by a unit test
	Unchecked   int    `json:"unchecked"`   // missed by the unit tests too
}

func (n *Figures) add(f Finding) {
	count := func(counter *int, applies bool) {
		if applies {
			*counter++
		}
	}
	n.Sites++
	count(&n.NeverDecide, f.Decides == 0)
	count(&n.Unreached, f.Status == Unreached)
	count(&n.Mutants, f.Selected)
	count(&n.Caught, f.Status == Caught)
	count(&n.Crashed, f.By == byPanic || f.By == byHang)
	count(&n.Survived, f.Status == Survived)
	count(&n.UnitTested, f.Test != "")
	count(&n.Unchecked, f.Tested != "" && f.Test == "")
}

// Report is the result of automatic mutation.
type Report struct {
	Command  string    `json:"command"` // repeats the campaign
	Runs     int       `json:"runs"`    // the runs of the survey that passed
	Figures  []Figures `json:"figures"`
	Findings []Finding `json:"findings"`

	source *Source
}

// Report counts the findings.
func (r *Runner) Report(command string, findings []Finding) *Report {
	rep := &Report{Command: command, Runs: len(r.survey), Findings: findings, source: r.source}
	for _, kind := range Kinds {
		total := Figures{Kind: kind, Package: "all"}
		for _, group := range groupBy(findings, func(f Finding) string { return f.Package }) {
			row := Figures{Kind: kind, Package: group[0].Package}
			for _, f := range group {
				if f.Kind == kind {
					row.add(f)
					total.add(f)
				}
			}
			if row.Sites > 0 {
				rep.Figures = append(rep.Figures, row)
			}
		}
		if total.Sites > 0 {
			rep.Figures = append(rep.Figures, total)
		}
	}
	return rep
}

// groupBy groups findings by a key, in the order in which the keys first appear.
func groupBy(findings []Finding, key func(Finding) string) (groups [][]Finding) {
	index := map[string]int{}
	for _, f := range findings {
		i, ok := index[key(f)]
		if !ok {
			i = len(groups)
			index[key(f)] = i
			groups = append(groups, nil)
		}
		groups[i] = append(groups[i], f)
	}
	return groups
}

// rows returns the table of figures with its header. Only conditions are shown by package.
func (r *Report) rows() [][]string {
	share := func(part, whole int) string {
		if whole == 0 {
			return "-"
		}
		return fmt.Sprintf("%d (%.1f %%)", part, 100*float64(part)/float64(whole))
	}
	rows := [][]string{{
		"kind", "package", "sites", "never decide", "unreached",
		"mutants", "caught", "crashed", "survived",
	}}
	tested := slices.ContainsFunc(r.Findings, func(f Finding) bool { return f.Tested != "" })
	if tested {
		rows[0] = append(rows[0], "unit-tested", "unchecked")
	}
	for _, n := range r.Figures {
		if n.Kind != Condition && n.Package != "all" {
			continue
		}
		row := []string{
			string(n.Kind), n.Package, fmt.Sprint(n.Sites), share(n.NeverDecide, n.Sites),
			fmt.Sprint(n.Unreached),
			fmt.Sprint(n.Mutants), share(n.Caught, n.Mutants),
			fmt.Sprint(n.Crashed), fmt.Sprint(n.Survived),
		}
		if tested {
			row = append(row, fmt.Sprint(n.UnitTested), fmt.Sprint(n.Unchecked))
		}
		rows = append(rows, row)
	}
	return rows
}

// Table returns the figures as text.
func (r *Report) Table() string {
	var b strings.Builder
	t := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	for _, row := range r.rows() {
		fmt.Fprintln(t, strings.Join(row, "\t"))
	}
	t.Flush()
	return b.String()
}

// String returns the finding as one line of tab-separated fields.
func (f Finding) String() string {
	fields := []string{f.Position(), f.ID, string(f.Kind), f.Verdict(), f.Key}
	return strings.Join(fields, "\t")
}

// Write writes the report to stem.html, stem.json and stem.txt, which has a line for each site.
func (r *Report) Write(stem string) error {
	var html, data, text bytes.Buffer
	for _, f := range r.Findings {
		fmt.Fprintln(&text, f)
	}
	encoder := json.NewEncoder(&data)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", " ")
	return errors.Join(r.writeHTML(&html), encoder.Encode(r),
		os.WriteFile(stem+".html", html.Bytes(), 0o644),
		os.WriteFile(stem+".json", data.Bytes(), 0o644),
		os.WriteFile(stem+".txt", text.Bytes(), 0o644))
}

//go:embed report.html
var reportPage string

// maxClusters is the length of the page's list of functions with open findings.
const maxClusters = 40

type annotatedFile struct {
	Name  string
	Open  int
	Lines []annotatedLine
}

type annotatedLine struct {
	Number   int
	Text     string
	Findings []Finding
}

func (r *Report) writeHTML(to *bytes.Buffer) error {
	page, err := template.New("").Parse(reportPage)
	if err != nil {
		return err
	}
	var files []annotatedFile
	var open []Finding
	for _, group := range groupBy(r.Findings, func(f Finding) string { return f.File }) {
		file := annotatedFile{Name: group[0].File}
		for i, text := range strings.Split(string(r.source.original[file.Name]), "\n") {
			file.Lines = append(file.Lines, annotatedLine{Number: i + 1, Text: text})
		}
		for _, f := range group {
			line := &file.Lines[f.Line-1]
			line.Findings = append(line.Findings, f)
			if f.Missed() {
				file.Open++
				open = append(open, f)
			}
		}
		files = append(files, file)
	}
	clusters := groupBy(open, func(f Finding) string { return f.Package + " " + f.Func })
	slices.SortStableFunc(clusters, func(a, b []Finding) int { return cmp.Compare(len(b), len(a)) })

	rows := r.rows()
	return page.Execute(to, map[string]any{
		"Report": r, "CSS": template.CSS(webstyle.CSS), "Header": rows[0], "Rows": rows[1:],
		"Clusters": clusters[:min(len(clusters), maxClusters)], "Files": files,
	})
}
