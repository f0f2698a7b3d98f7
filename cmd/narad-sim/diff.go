package main

import (
	"fmt"
	"io"
	"os/exec"
	"path"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"

	"narad/sim/campaign"
	"narad/sim/check"
	"narad/sim/mutants"
)

// diff is what --diff has found: the packages of the product that the user has changed.
type diff struct {
	Simulated   campaign.Change `json:"simulated"`
	Unsimulated []string        `json:"not_simulated,omitempty"`
}

// readDiff compares the checkout with a git revision.
func readDiff(revision string) (*diff, error) {
	root, err := moduleRoot()
	if err != nil {
		return nil, err
	}
	files, err := mutants.ChangedFiles(root, revision)
	if err != nil {
		return nil, err
	}
	linked, err := exec.Command("go", "list", "-deps", "narad/sim/workload").Output()
	if err != nil {
		return nil, fmt.Errorf("cannot list the simulated packages; does the checkout build? %w", err)
	}
	d := diffOf(files, strings.Fields(string(linked)))
	if len(d.Simulated) == 0 {
		return nil, fmt.Errorf("no simulated package has changed since %s%s", revision,
			listIfAny("; the simulator does not run ", d.Unsimulated))
	}
	return d, nil
}

// diffOf sorts the packages of some files by whether they are among the import paths in linked.
func diffOf(files, linked []string) *diff {
	var packages []string
	for _, file := range files {
		isSimulator := strings.HasPrefix(file, "sim/") || strings.HasPrefix(file, "cmd/narad-sim/")
		if !isSimulator && !strings.HasSuffix(file, "_test.go") {
			packages = append(packages, path.Dir(file))
		}
	}
	slices.Sort(packages)
	d := &diff{}
	for _, pkg := range slices.Compact(packages) {
		if slices.Contains(linked, "narad/"+pkg) {
			d.Simulated = append(d.Simulated, pkg)
		} else {
			d.Unsimulated = append(d.Unsimulated, pkg)
		}
	}
	return d
}

func listIfAny(introduction string, items []string) string {
	if len(items) == 0 {
		return ""
	}
	return introduction + strings.Join(items, ", ")
}

// reach is the part of a verdict that says which situations its runs have never met. Without it,
// "kept" would also be said of code that has not run.
type reach struct {
	diff   *diff // nil: the goals are those of all packages
	goals  int
	missed []check.Goal
}

func reachOf(d *diff, reached map[string]int) *reach {
	goals := campaign.AllGoals()
	if d != nil {
		goals = d.Simulated.Goals()
	}
	return &reach{d, len(goals), campaign.Missed(goals, reached)}
}

func (r *reach) write(to io.Writer) {
	count := fmt.Sprintf("%d of %d reached", r.goals-len(r.missed), r.goals)
	if r.diff == nil {
		fmt.Fprintf(to, "%-11s %s", "goals", count)
		if len(r.missed) > 0 {
			fmt.Fprint(to, "; to reach those of the packages that you have changed, add --diff HEAD")
		}
		fmt.Fprintln(to)
		return
	}
	fmt.Fprintf(to, "%-11s %s%s\n", "changed", strings.Join(r.diff.Simulated, ", "),
		listIfAny("; NOT SIMULATED: ", r.diff.Unsimulated))
	fmt.Fprintf(to, "%-11s %s\n", "goals", count)
	for _, g := range r.missed {
		fmt.Fprintf(to, "  NOT REACHED  %s: %s\n", g.ID, g.What)
	}
}

// reservation returns what the verdict's last line must add to "ok", if anything.
func (r *reach) reservation() string {
	var gaps []string
	if len(r.missed) > 0 {
		gaps = append(gaps, english.Plural(len(r.missed), "goal", "")+" not reached")
	}
	if r.diff != nil && len(r.diff.Unsimulated) > 0 {
		gaps = append(gaps, english.Plural(len(r.diff.Unsimulated), "package", "")+" not simulated")
	}
	return listIfAny(", but with ", gaps)
}
