package report

import (
	"bytes"
	_ "embed"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"html/template"
	"io"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	"narad/engine/event"
	"narad/env"
	"narad/internal/webstyle"
	"narad/sim/workload"
)

//go:embed page.html
var pageHTML string

//go:embed page.js
var pageJS string

var pageTemplate = template.Must(
	template.New("page").Funcs(template.FuncMap{"clock": clock}).Parse(pageHTML))

// page is the data of the template.
type page struct {
	Title         string
	Failed        bool
	Focus         Focus
	About         string
	Topic         string // the topic's settings
	Lead          string // the first line of the detail
	Rest          string // the other lines of the detail
	Expected      string
	Missing       string
	Transcript    string
	Causes        []string
	Unmet         string
	Summary       string
	Decisive      string
	Needed        *Needed
	NeedText      string
	Mutant, Patch string
	Promises      string
	Checks        []checkRow
	Reproduce     string
	PlanName      string // the file that Reproduce reads, "" when it needs none
	PlanData      template.URL
	Facts         [][2]string
	Story         Story
	Sequence      sequence
	Decisions     []decisionRow
	Crashes       []crashRow
	Copies        []copyPage
	State         string
	Data          template.JS
	Script        template.JS
	Style         template.CSS
}

type decisionRow struct {
	At, Text string
	Raw      float64
}

type crashRow struct {
	At, Node, Kind, Text string
	Boot                 int
}

type checkRow struct{ Rules, Runs, What string }

type copyPage struct {
	Name string
	Page string // a complete HTML document
}

// maxCopies limits the number of copy histories on the page.
const maxCopies = 3

// maxTraceRows limits the trace on the page. The middle of a longer trace is elided.
const maxTraceRows = 300

// HTML writes the report as one self-contained file.
func (r *Recording) HTML(w io.Writer) error {
	f := r.Focus()
	trace := r.Trace()
	data, err := json.Marshal(r.draw(f, trace))
	if err != nil {
		return fmt.Errorf("report: %w", err)
	}
	p := page{
		Failed:   r.Result.Err != nil,
		Focus:    f,
		About:    f.String(),
		State:    r.State,
		Decisive: r.decisive(),
		Needed:   r.Needed,
		Data:     template.JS(data),
		Script:   template.JS(pageJS),
		Facts:    r.facts(),
		Summary:  r.summary(),
		Style:    template.CSS(webstyle.CSS),
	}
	p.Transcript, p.Causes, p.Unmet = r.Transcript, r.Causes, r.Unmet
	p.Title = "no violation"
	if p.Failed {
		p.Story = r.Story()
		p.Expected = r.expected(f)
		p.Missing = r.missing(f)
		p.Title = f.Invariant
		p.Lead, p.Rest, _ = strings.Cut(f.Detail, "\n")
		p.Topic = r.topicWords(f)
	}
	p.Promises = r.Result.Promises.String()
	for c := range r.Result.Checks.All() {
		p.Checks = append(p.Checks, checkRow{c.Rules, humanize.Comma(int64(c.Runs)), c.What})
	}
	p.Reproduce, p.PlanName = r.reproduce()
	p.Mutant, p.Patch = r.Case.Mutant, r.Patch
	if r.Command != "" {
		p.Reproduce = r.Command
	} else if p.Mutant != "" {
		p.Reproduce += " -mutant " + p.Mutant
	}
	if p.PlanName != "" {
		plan, err := r.planFile()
		if err != nil {
			return err
		}
		p.PlanData = template.URL("data:application/json;base64," + base64.StdEncoding.EncodeToString(plan))
	}
	p.Sequence = r.sequence(f, trace)
	p.NeedText = r.neededWords()
	if r.Needed != nil {
		for _, d := range r.Needed.Others {
			p.Decisions = append(p.Decisions, decisionRow{
				At:   clock(env.Instant(d.At)),
				Raw:  d.At.Seconds(),
				Text: decisionWords(d),
			})
		}
	}
	for _, c := range r.Crashes {
		p.Crashes = append(p.Crashes, crashRow{
			clock(c.At), c.Node, c.Kind.String(), crashWords(c), c.Boot,
		})
	}
	for _, o := range f.Offsets[:min(len(f.Offsets), maxCopies)] {
		if doc := r.copyPage(f.Node, f.Key, o); doc != nil {
			p.Copies = append(p.Copies, copyPage{
				fmt.Sprintf("%s %s offset %d", f.Node, part(f.Key), o), string(doc),
			})
		}
	}
	return pageTemplate.Execute(w, p)
}

func clock(at env.Instant) string { return fmt.Sprintf("%.6f", seconds(at)) }

// reproduce returns the command that reproduces the run, and the name of the plan file it reads (""
// if the seed is enough).
func (r *Recording) reproduce() (line, plan string) {
	if r.Case.Choices == nil {
		line = fmt.Sprintf("go run ./cmd/narad-sim -seed %d", r.Case.Seed)
		if r.Case.Profile != workload.NodeProfile {
			line += " -profile " + string(r.Case.Profile)
		}
		return line, ""
	}
	plan = fmt.Sprintf("seed-%d.json", r.Case.Seed)
	if r.PlanFile != "" {
		plan = r.PlanFile
	}
	return "go run ./cmd/narad-sim -plan " + ShellQuote(plan), filepath.Base(plan)
}

var plainWord = regexp.MustCompile(`^[\w./-]+$`)

// ShellQuote quotes a path for a command that the user will paste, if necessary.
func ShellQuote(path string) string {
	if plainWord.MatchString(path) {
		return path
	}
	return "'" + strings.ReplaceAll(path, "'", `'\''`) + "'"
}

// planFile returns the plan in the format of narad-sim.
func (r *Recording) planFile() ([]byte, error) {
	var b bytes.Buffer
	err := r.Case.Write(&b)
	return b.Bytes(), err
}

// neededWords describes which calls the failure requires.
func (r *Recording) neededWords() string {
	n := r.Needed
	if n == nil || len(n.Calls) == 0 {
		return ""
	}
	switch needed := n.neededCalls(); {
	case needed == len(n.Calls) && needed == 1:
		return "The only client call is required (checked by rerunning without it)."
	case needed == len(n.Calls):
		return fmt.Sprintf("All %d client calls are required (checked by rerunning without each).",
			needed)
	default:
		return fmt.Sprintf("Required client calls: %d of %d (checked by rerunning without each).",
			needed, len(n.Calls))
	}
}

// topicWords describes the settings that the failing topic was created with.
func (r *Recording) topicWords(f Focus) string {
	for _, e := range r.Events {
		v, ok := e.Event.Event.(event.TopicCreated)
		if !ok || v.Topic.Name != f.Key.Topic || (f.Node != "" && e.Node != f.Node) {
			continue
		}
		t := v.Topic
		return fmt.Sprintf("Topic %s: %s, visibility timeout %v; at most %d messages in flight and %d acked ahead per partition.",
			t.Name, english.Plural(int(t.Partitions), "partition", ""),
			time.Duration(t.VisibilityMs)*time.Millisecond, t.MaxInFlight, t.MaxAckedAhead)
	}
	return ""
}

// summary describes the size of the run in one sentence.
func (r *Recording) summary() string {
	s := r.Result.Stats
	return fmt.Sprintf("%s on %s; %s, %s, %s; %v of virtual time.",
		english.Plural(r.Result.Operations, "client operation", ""),
		english.Plural(r.Result.Tried, "message", ""),
		english.Plural(s.ProcessCrashes, "process crash", ""),
		english.Plural(s.PowerLosses, "power loss", ""), english.Plural(s.Pauses, "pause", ""),
		r.Result.Simulated.Round(time.Microsecond))
}

func (r *Recording) facts() [][2]string {
	x, s := r.Result, r.Result.Stats
	facts := [][2]string{
		{"seed", fmt.Sprint(r.Case.Seed)},
		{"choices", fmt.Sprintf("%d recorded, then zeros", len(r.Case.Choices))},
		{"trace hash", fmt.Sprintf("%016x", x.Hash)},
		{"plan", x.Plan},
		{"steps", humanize.Comma(s.Steps)},
		{
			"messages", fmt.Sprintf("%d attempted, %d accepted, %d acked, %d deliveries",
				x.Tried, x.Accepted, x.Acked, x.Delivered),
		},
		{"file calls", humanize.Comma(s.DiskOps)},
	}
	if r.Case.Choices == nil {
		facts[1][1] = "generated from the seed"
	}
	if r.Case.Commit != "" {
		facts = append(facts, [2]string{"source", r.Case.Commit})
	}
	return facts
}
