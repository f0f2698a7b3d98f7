package scenario

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/dustin/go-humanize/english"

	"narad/sim"
	"narad/sim/history"
)

// Table is the answer to a scenario.
type Table struct {
	*Scenario
	Runs []*Run // by seed
}

// Explore runs count seeds from first on, on all cores. With a Sweep it runs each seed once for
// every operation. play plays a run, or returns false to give up. The error is an [*Error].
func (s *Scenario) Explore(first uint64, count int, play func(*Run) bool) (*Table, error) {
	bySeed := make([][]*Run, count)
	sim.RunParallel(count, func(i int) {
		for nth := 1; ; nth++ {
			r := &Run{Scenario: s, Seed: first + uint64(i), Nth: nth}
			if !play(r) {
				return
			}
			if r.Struck != "" || nth == 1 || r.Err != nil {
				bySeed[i] = append(bySeed[i], r)
			}
			if r.Struck == "" {
				return
			}
		}
	})
	t := &Table{s, slices.Concat(bySeed...)}
	for _, r := range t.Runs {
		if mistake, ok := errors.AsType[*Error](r.Err); ok {
			return nil, mistake
		}
	}
	return t, nil
}

// Finding is a failure with the runs that have it. Its Detail is that of the first.
type Finding struct {
	Failure
	Runs []*Run // none for an "expect sometimes"
}

// Findings returns all that makes the scenario fail.
func (t *Table) Findings() (list []Finding) {
	for _, r := range t.Runs {
		for _, f := range r.Failures() {
			i := slices.IndexFunc(list, func(g Finding) bool { return g.Kind == f.Kind })
			if i < 0 {
				i, list = len(list), append(list, Finding{Failure: f})
			}
			list[i].Runs = append(list[i].Runs, r)
		}
	}
	for _, st := range t.Steps {
		for _, e := range st.expects {
			if e.sometimes && !slices.ContainsFunc(t.Runs, e.isMet) {
				list = append(list, Finding{Failure: Failure{fmt.Sprintf("line %d never holds", e.Line), e.Text}})
			}
		}
	}
	return list
}

// groupBy groups the runs that have the same key, in the order of their first appearance.
func groupBy(runs []*Run, key func(*Run) string) (groups [][]*Run) {
	index := map[string]int{}
	for _, r := range runs {
		k := key(r)
		if _, seen := index[k]; !seen {
			index[k], groups = len(groups), append(groups, nil)
		}
		groups[index[k]] = append(groups[index[k]], r)
	}
	return groups
}

// maxOutcomes is how many outcomes get a letter and a row.
const maxOutcomes = 26

// Write prints the steps with the results that all runs share, and then each distinct outcome.
// replay returns the command that replays a run, and may add lines about that run.
func (t *Table) Write(out io.Writer, replay func(*Run) string) {
	if len(t.Runs) == 0 {
		return
	}
	varying := t.writeSteps(out)
	describe := func(r *Run) string {
		var lines []string
		for _, st := range varying {
			if text := r.outcome(st); text != "" {
				lines = append(lines, fmt.Sprintf("line %d, %s: %s", st.Line, st.Text, text))
			}
		}
		for _, f := range r.Failures() {
			lines = append(lines, "FAIL: "+f.Kind)
		}
		if r.Unchecked != "" {
			lines = append(lines, "not checked for lost messages: "+r.Unchecked)
		}
		return cmp.Or(strings.Join(lines, "\n"+strings.Repeat(" ", 10)), "as above")
	}
	outcomes := groupBy(t.Runs, describe)
	slices.SortStableFunc(outcomes, func(a, b []*Run) int { return len(b) - len(a) })

	letters := map[*Run]string{}
	fmt.Fprintf(out, "\n    runs  outcome\n")
	for i, runs := range outcomes[:min(len(outcomes), maxOutcomes)] {
		for _, r := range runs {
			letters[r] = string(rune('A' + i))
		}
		r := runs[0]
		command := strings.ReplaceAll(replay(r), "\n", "\n"+strings.Repeat(" ", 12))
		fmt.Fprintf(out, "%s %6d  %s\n", letters[r], len(runs), describe(r))
		// Whether a claim is waived depends on the seed's timing, so it does not tell outcomes
		// apart.
		var promises history.Tally
		for _, r := range runs {
			promises.Add(r.Promises)
		}
		for _, line := range promises.Waived() {
			fmt.Fprintf(out, "%10swaived: %s\n", "", line)
		}
		fmt.Fprintf(out, "%10s$ %s\n", "", command)
	}
	if more := len(outcomes) - maxOutcomes; more > 0 {
		fmt.Fprintf(out, "? %6d  %s\n", len(t.Runs)-len(letters), english.Plural(more, "rarer outcome", ""))
	}
	if t.Sweep != nil {
		t.writeSweep(out, func(r *Run) string { return cmp.Or(letters[r], "?") })
	}
}

// writeSteps returns the steps whose results differ between runs.
func (t *Table) writeSteps(out io.Writer) (varying []*Step) {
	width := 0
	for _, st := range t.Steps {
		if t.Runs[0].outcome(st) != "" {
			width = max(width, min(len(st.Text), 50))
		}
	}
	for _, st := range t.Steps {
		text := ""
		for _, r := range t.Runs {
			got := r.outcome(st)
			if text = cmp.Or(text, got); got != "" && got != text {
				text, varying = "(varies)", append(varying, st)
				break
			}
		}
		fmt.Fprintln(out, strings.TrimRight(fmt.Sprintf("%3d  %-*s  %s", st.Line, width, st.Text, text), " "))
	}
	return varying
}

// writeSweep prints the outcomes for each operation. Seeds interleave the operations differently,
// so the rows are in the order of their mean position.
func (t *Table) writeSweep(out io.Writer, letter func(*Run) string) {
	position := func(runs []*Run) (mean float64) {
		for _, r := range runs {
			mean += float64(r.Nth)
		}
		return mean / float64(len(runs))
	}
	rows := groupBy(t.Runs, func(r *Run) string { return r.Struck })
	slices.SortStableFunc(rows, func(a, b []*Run) int { return cmp.Compare(position(a), position(b)) })

	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	defer w.Flush()
	fmt.Fprintf(w, "\n  %s\toutcomes\treplay\n", t.Sweep.Text)
	previous := ""
	for _, runs := range rows {
		outcomes := groupBy(runs, letter)
		slices.SortFunc(outcomes, func(a, b []*Run) int { return cmp.Compare(letter(a[0]), letter(b[0])) })
		mark, set, counts := " ", "", ""
		for _, same := range outcomes {
			set += letter(same[0])
			counts += fmt.Sprintf("%s:%d ", letter(same[0]), len(same))
		}
		if previous != "" && set != previous {
			mark = ">"
		}
		previous = set
		r := runs[0]
		fmt.Fprintf(w, "%s %s\t%s\t--seed %d --nth %d\n", mark, cmp.Or(r.Struck, "(none)"), counts, r.Seed, r.Nth)
	}
}
