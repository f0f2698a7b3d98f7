package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"narad/sim/mutants"
)

// mutantSeeds is the largest number of seeds for a mutant. It takes about a minute of one core,
// which is more than any known bug needs.
const mutantSeeds = 1000

// runMutants plants each bug of the catalogue, one at a time, and reports which check caught it.
func runMutants(args []string) int {
	set := flag.NewFlagSet("narad-sim mutants", flag.ContinueOnError)
	seeds := set.Int("seeds", mutantSeeds, "the largest number of seeds to run for each mutant")
	first := set.Uint64("first", 1, "the first seed")
	only := set.String("only", "", "run the mutants whose name contains this")
	part := set.String("part", "", "run every n-th mutant, beginning with the k-th: k/n")
	undetected := set.Bool("undetected", false, "run the mutants that no check catches yet, instead of the others")
	refresh := set.Bool("refresh", false, "adapt stale patches to moved and renamed code, and run nothing")
	list := set.Bool("list", false, "list the catalogue and run nothing")
	asJSON := set.Bool("json", false, "print the outcomes as JSON")
	tables := set.Bool("tables", false, "print all outcomes as a table at the end")
	asMarkdown := set.Bool("markdown", false, "print the outcomes as a table in Markdown")
	if err := set.Parse(args); err != nil {
		return wrongUse("narad-sim mutants", err)
	}
	if set.NArg() > 0 {
		return usageError(fmt.Errorf("unexpected argument %q", set.Arg(0)))
	}
	all, err := chosen(*only, *part, *undetected)
	if err != nil {
		return usageError(err)
	}
	if *list {
		for _, m := range all {
			fmt.Printf("%-40s %s (%s)\n", m.Name, m.Title, m.Rule)
		}
		return 0
	}
	root, err := moduleRoot()
	if err != nil {
		return usageError(err)
	}
	if *refresh {
		return refreshMutants(root, *only)
	}
	start := time.Now()
	ctx, stop := untilInterrupt()
	defer stop()
	defer finishing(ctx, "the mutant that runs")()
	outcomes := runAll(ctx, all, root, *seeds, *first)
	v := mutantVerdict(outcomes, len(all))
	v.took, v.interrupted = time.Since(start), ctx.Err() != nil
	switch {
	case *asJSON:
		json.NewEncoder(os.Stdout).Encode(outcomes)
		return v.write(os.Stderr)
	case *asMarkdown:
		fmt.Print(mutantMarkdown(all, outcomes))
		return v.write(os.Stderr)
	case *tables:
		fmt.Print(mutantTable(outcomes))
	}
	return v.write(os.Stdout)
}

// refreshMutants rewrites and refiles the stale patches whose name contains only. A patch that no
// longer compiles is written all the same, since it is then one small edit away.
func refreshMutants(root, only string) int {
	start, dir := time.Now(), filepath.Join(root, mutants.Dir)
	tree, err := mutants.ReadTree(root)
	if err != nil {
		return usageError(err)
	}
	var v verdict
	refreshed := 0
	err = mutants.Walk(os.DirFS(dir), func(file string, old mutants.Mutant) error {
		if !strings.Contains(old.Name, only) {
			return nil
		}
		m, err := tree.Refresh(old)
		if err == nil && (m.String() != old.String() || m.Path() != file) {
			fmt.Fprintln(os.Stderr, "refreshing", m.Path())
			refreshed++
			to := filepath.Join(dir, m.Path())
			if err := errors.Join(os.MkdirAll(filepath.Dir(to), 0o755), os.Rename(filepath.Join(dir, file), to)); err != nil {
				return err
			}
			if m.String() != old.String() {
				err = errors.Join(os.WriteFile(to, []byte(m.String()), 0o644), m.Compile(root))
			}
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			v.failures = append(v.failures, old.Name+" needs a manual edit")
		}
		return nil
	})
	if err != nil {
		return usageError(err)
	}
	v.what, v.took = plural(refreshed, "mutant")+" refreshed", time.Since(start)
	return v.write(os.Stdout)
}

// mutantVerdict names the mutants that no check caught.
func mutantVerdict(outcomes []mutants.Outcome, all int) verdict {
	v := verdict{}
	caught := 0
	for _, o := range outcomes {
		if o.Caught {
			caught++
			continue
		}
		v.failures = append(v.failures, o.Name+" was not")
		if v.next == "" {
			v.next = "go run ./cmd/narad-sim mutants -only " + o.Name
		}
	}
	v.what = fmt.Sprintf("%d of %s caught", caught, plural(all, "mutant"))
	return v
}

func usageError(err error) int {
	return wrongUse("narad-sim mutants", err)
}

// chosen returns the mutants whose name contains only, reduced to the requested part.
func chosen(only, part string, undetected bool) (picked []mutants.Mutant, err error) {
	all, err := mutants.Load()
	if err != nil {
		return nil, err
	}
	all = slices.DeleteFunc(all, func(m mutants.Mutant) bool { return m.Undetected != undetected })
	k, n := 0, 1
	if part != "" {
		if _, err := fmt.Sscanf(part, "%d/%d", &k, &n); err != nil || k < 0 || k >= n {
			return nil, fmt.Errorf("-part is %q, it takes k/n with 0 ≤ k < n", part)
		}
	}
	for i, m := range all {
		if strings.Contains(m.Name, only) && i%n == k {
			picked = append(picked, m)
		}
	}
	if len(picked) == 0 {
		return nil, fmt.Errorf("no mutant's name contains %q", only)
	}
	return picked, nil
}

// moduleRoot returns the root directory of the source, to which the patches apply.
func moduleRoot() (string, error) {
	out, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "narad").Output()
	if err != nil {
		return "", fmt.Errorf("run it inside of the module, with the go command: %w", err)
	}
	return filepath.Clean(strings.TrimSpace(string(out))), nil
}

// runAll runs one mutant after the other. After an interrupt it discards the outcome of the current
// mutant and returns.
func runAll(ctx context.Context, all []mutants.Mutant, root string, seeds int, first uint64) (outcomes []mutants.Outcome) {
	for i, m := range all {
		fmt.Fprintf(os.Stderr, "%d/%d %s … ", i+1, len(all), m.Name)
		o, err := m.Hunt(root, seeds, first)
		if ctx.Err() != nil {
			break
		}
		if err != nil {
			o.Error = err.Error()
		}
		outcomes = append(outcomes, o)
		switch {
		case o.Caught && o.Seeds == 0 && len(m.Tests) > 0:
			fmt.Fprintf(os.Stderr, "caught by %s, %.1f CPU seconds\n", o.By, o.CPUSeconds)
		case o.Caught:
			fmt.Fprintf(os.Stderr, "caught by %s at seed %d, %.1f CPU seconds\n", o.By, o.Seed, o.CPUSeconds)
		case err != nil:
			fmt.Fprintf(os.Stderr, "NOT RUN: %v\n", err)
		default:
			fmt.Fprintf(os.Stderr, "SURVIVED %d seeds, %.1f CPU seconds\n", o.Seeds, o.CPUSeconds)
		}
	}
	return outcomes
}

func mutantTable(outcomes []mutants.Outcome) string {
	var b strings.Builder
	t := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "mutant\tcaught by\tseeds\tCPU s\twhat it does")
	for _, o := range outcomes {
		by := "SURVIVED"
		if o.Caught {
			by = o.By
			if !o.Expected {
				by += " (unexpected)"
			}
		}
		fmt.Fprintf(t, "%s\t%s\t%d\t%.1f\t%s\n", o.Name, by, o.Seeds, o.CPUSeconds, o.Title)
	}
	t.Flush()
	return b.String()
}

// mutantMarkdown formats the table of sim/mutants/README.md.
func mutantMarkdown(all []mutants.Mutant, outcomes []mutants.Outcome) string {
	var b strings.Builder
	fmt.Fprintln(&b, "| mutant | what it does | breaks | caught by | at seed | seeds | CPU s |")
	fmt.Fprintln(&b, "|---|---|---|---|---:|---:|---:|")
	for i, o := range outcomes {
		by, seed, seeds := "**survived**", "", fmt.Sprint(o.Seeds)
		switch {
		case o.Error != "" && !o.Caught:
			by = "**not run**"
		case o.Caught && len(all[i].Tests) > 0:
			by, seeds = "`"+all[i].Package+"` "+o.By, ""
		case o.Caught:
			by, seed = o.By, fmt.Sprint(o.Seed)
		}
		fmt.Fprintf(&b, "| %s | %s | %s | %s | %s | %s | %.1f |\n", o.Name, o.Title, all[i].Rule, by, seed, seeds, o.CPUSeconds)
	}
	return b.String()
}
