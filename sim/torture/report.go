package torture

import (
	"bytes"
	"fmt"
	"html/template"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"narad/internal/webstyle"
	"narad/sim/history"
)

// Report is the result of a run.
type Report struct {
	Shape                string
	Seed                 uint64
	Took                 time.Duration
	Kills                int            // while serving
	Stops                int            // by SIGTERM, under load
	DiskFaults           map[string]int // disk faults by kind
	KilledStarting       int            // kills during startup
	Cuts                 int            // network partitions
	Figures              [][2]string    // name and value of each measurement by a cluster plan
	Pauses               int
	Starts               int
	SlowestStart         time.Duration
	Visibility           time.Duration
	Produced             Outcomes
	Acks, Nacks, Extends Outcomes
	Tracked              Tracking
	Jobs                 Jobs
	Deliveries           int
	Copies               int // stored copies that were delivered
	Duplicates           int // messages delivered from more than one stored copy
	Resumed              int // leases in a cluster that were acked after a graceful stop of their only copy
	Linearizable         int // copies with a linearizable history
	// History is what the shared checker was given, and Tally what it has judged.
	History *history.History
	Tally   history.Tally
	// Undecided counts the copies whose linearizability check timed out. They have not passed.
	Undecided  int
	Violations []string // empty: the run passed
	// porcupine's picture of the shared checker's first violation
	Drawing []byte
}

// Outcomes counts responses.
type Outcomes struct{ OK, Refused, Unknown int }

func (o *Outcomes) add(what outcome) {
	switch what {
	case ok:
		o.OK++
	case refused:
		o.Refused++
	default:
		o.Unknown++
	}
}

// Passed reports whether there were no violations and no check timed out.
func (v *Report) Passed() bool { return len(v.Violations) == 0 && v.Undecided == 0 }

// judge applies the shared checker and torture's own rules to a run that was drained at the given
// time, and adds their results to v.
func (r *run) judge(v *Report, drained time.Duration) {
	v.addVerdict(r.drainedHistory(drained))
	v.addFindings(&r.seen)
	v.Tracked = r.countTracked()
	r.checkJobs(v)
	r.checkRenames(v)
	v.Violations = append(v.Violations, r.violations...)
}

func (v *Report) addVerdict(h *history.History) {
	verdict := history.Check(h)
	v.History, v.Tally = h, verdict.Tally
	v.Linearizable, v.Undecided = verdict.Linearizable, verdict.Undecided
	for i, broken := range verdict.Violations {
		text := broken.Error()
		if i == 0 { // a run on real processes cannot be replayed, so the report carries the evidence
			text += "\n" + broken.Story() + broken.Hint
			var page bytes.Buffer
			if broken.Draw(&page) == nil {
				v.Drawing = page.Bytes()
			}
		}
		v.Violations = append(v.Violations, text)
	}
}

// addFindings counts the requests, and applies torture's own rules.
func (v *Report) addFindings(h *observations) {
	for _, p := range h.produced {
		v.Produced.add(p.outcome)
	}
	for _, s := range h.settled {
		[...]*Outcomes{
			ack:      &v.Acks,
			nack:     &v.Nacks,
			extend:   &v.Extends,
			postpone: &v.Nacks,
			reject:   &v.Nacks,
			release:  &v.Nacks,
		}[s.verb].add(s.outcome)
	}
	f := h.check()
	v.Deliveries = len(h.deliveries)
	v.Copies = f.copies
	v.Duplicates = f.doubles
	v.Violations = append(v.Violations, f.violations...)
}

func rounded(d time.Duration) time.Duration { return d.Round(time.Millisecond) }

// lines returns the report's rows.
func (v *Report) lines() [][2]string {
	responses := func(o Outcomes) string {
		return fmt.Sprintf("%d got 204, %d got 410, %d unknown", o.OK, o.Refused, o.Unknown)
	}
	return slices.Concat([][2]string{
		{"load", v.Shape},
		{"client seed", fmt.Sprint(v.Seed)},
		{"took", v.Took.Round(time.Second).String()},
		{
			"kills", fmt.Sprintf("%d while serving, %d while recovering; %d pauses",
				v.Kills, v.KilledStarting, v.Pauses),
		},
		{"graceful stops", fmt.Sprintf("%d under load", v.Stops)},
		{"disk", v.diskFaults()},
		{"starts", fmt.Sprintf("%d, the slowest took %s", v.Starts, rounded(v.SlowestStart))},
		{
			"produced", fmt.Sprintf("%d got 202, %d unknown, %d never sent",
				v.Produced.OK, v.Produced.Unknown, v.Produced.Refused),
		},
		{
			"delivered", fmt.Sprintf("%d times, %d stored copies, %d messages from more than one copy",
				v.Deliveries, v.Copies, v.Duplicates),
		},
		{"acks", responses(v.Acks)}, {"nacks", responses(v.Nacks)}, {"extends", responses(v.Extends)},
		{"tracked", fmt.Sprintf("%d messages, %d repeated produces; dead letters: %d of %d poison messages, %d others",
			v.Tracked.Messages, v.Tracked.Repeats.Min, v.Tracked.DeadPoison, v.Tracked.Poison,
			v.Tracked.DeadOthers)},
		{"porcupine", fmt.Sprintf("%d copies linearizable, %d timed out", v.Linearizable, v.Undecided)},
	}, v.Jobs.lines(), v.Figures, [][2]string{{"violations", fmt.Sprint(len(v.Violations))}})
}

func (j Jobs) lines() [][2]string {
	if j == (Jobs{}) {
		return nil
	}
	return [][2]string{
		{"jobs", fmt.Sprintf("%d accepted, %d completed, %d dead-lettered", j.Accepted, j.Completed, j.Dead)},
		{"deploys", fmt.Sprintf("%d, which interrupted %d handlers; %d lost their lease",
			j.Deploys, j.Interrupted, j.LostLeases)},
	}
}

func (v *Report) diskFaults() string {
	if len(v.DiskFaults) == 0 {
		return "never failed"
	}
	var all []string
	for _, what := range slices.Sorted(maps.Keys(v.DiskFaults)) {
		all = append(all, fmt.Sprintf("%s ×%d", what, v.DiskFaults[what]))
	}
	return strings.Join(all, ", ")
}

// violationsShown bounds how many violations a report lists.
const violationsShown = 50

// Text returns the report as plain text.
func (v *Report) Text() string {
	var b strings.Builder
	for _, l := range v.lines() {
		fmt.Fprintf(&b, "%-22s %s\n", l[0], l[1])
	}
	for _, one := range v.Violations[:min(len(v.Violations), violationsShown)] {
		fmt.Fprintf(&b, "  %s\n", one)
	}
	return b.String() + v.Tally.String()
}

var page = template.Must(template.New("").Parse(`<!DOCTYPE html>
<html lang="en"><meta charset="utf-8"><title>narad-sim torture</title>
<style>` + webstyle.CSS + `
.passed { color: var(--good) } .failed { color: var(--bad) } iframe { height: 40em }</style>
<body class="report">
<h1>narad-sim torture: <span class="{{if .Passed}}passed">passed{{else}}failed">FAILED{{end}}</span></h1>
<table>{{range .Lines}}<tr><td>{{index . 0}}</td><td>{{index . 1}}</td></tr>{{end}}</table>
<pre>{{.Tally}}</pre>
{{with .Violations}}<h2>Violations</h2><ol class="mono">{{range .}}<li>{{.}}</li>{{end}}</ol>{{end}}
{{with .Drawing}}<h2>The calls of the first violation</h2><iframe srcdoc="{{.}}"></iframe>{{end}}
</html>
`))

// HTML writes the report as one self-contained page.
func (v *Report) HTML(w io.Writer) error {
	return page.Execute(w, struct {
		Passed     bool
		Lines      [][2]string
		Tally      history.Tally
		Violations []string
		Drawing    string
	}{v.Passed(), v.lines(), v.Tally, v.Violations[:min(len(v.Violations), violationsShown)], string(v.Drawing)})
}
