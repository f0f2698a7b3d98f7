package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"narad/bench/report"
	"narad/internal/textfile"
)

// parts lists the benchmarks in the full report, in order.
var parts = []struct {
	name string
	args []string
}{
	{"load", []string{"load", "--matrix"}},
	{"cadence", []string{"cadence"}},
}

func (a *app) allCommand() *cobra.Command {
	var out, narad string
	var fresh bool
	c := &cobra.Command{
		Use: "all --out DIR", Short: "Run the benchmarks of the full report",
		Args: cobra.NoArgs,
		Long: `Run "load --matrix" and "cadence", and write the results to DIR: one JSON file per
benchmark, plots in report.html and tables in report.md. This takes several minutes and needs an
idle machine.

To resume after an interrupt, run the same command again; results from the same binary are kept.
If a benchmark fails, the report includes its partial results.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := os.MkdirAll(out, 0o777); err != nil {
				return fmt.Errorf("--out: %w", err)
			}
			dir := a.dir
			if !cmd.Flags().Changed("dir") {
				dir = out
			}
			return a.all(cmd.Context(), out, dir, narad, fresh)
		},
	}
	c.Flags().StringVar(&out, "out", "", "directory for the results")
	c.Flags().StringVar(&narad, "narad", "", naradUsage)
	c.Flags().BoolVar(&fresh, "fresh", false, "discard the results of an earlier run")
	c.MarkFlagRequired("out")
	return c
}

// all runs the parts that have no current results in out, and then writes the full report there.
func (a *app) all(ctx context.Context, out, dir, narad string, fresh bool) error {
	a.measured = "narad-bench all"
	a.began = time.Now()
	program, err := report.Program()
	if err != nil {
		return err
	}

	var reports []*report.Report
	var failed error // a failed part does not stop the others
	for i, p := range parts {
		file := filepath.Join(out, p.name+".json")
		if !fresh && isCurrent(file, program, a.quick) {
			a.progress("%d of %d: %s has results already", i+1, len(parts), p.name)
		} else {
			a.progress("%d of %d: %s", i+1, len(parts), p.name)
			if err := a.part(ctx, p.name, p.args, file, dir, narad); err != nil {
				if ctx.Err() != nil {
					return stoppedAt{p.name}
				}
				failed = errors.Join(failed, fmt.Errorf("%s: %w", p.name, err))
				a.progress("%s failed: %v", p.name, err)
			}
		}
		if r := found(file, program, a.quick); r != nil {
			reports = append(reports, r)
		}
	}

	if err := errors.Join(failed, a.writeAll(out, reports)); err != nil {
		return err
	}
	a.passed()
	return nil
}

// writeAll prints the reports, and writes their combined page and tables to out.
func (a *app) writeAll(out string, reports []*report.Report) error {
	for _, r := range reports {
		r.WriteText(a.stdout)
	}

	html := func(w io.Writer) error { return report.WriteHTML(w, reports...) }
	markdown := func(w io.Writer) error {
		for _, r := range reports {
			r.WriteMarkdown(w)
		}
		return nil
	}
	page := filepath.Join(out, "report.html")
	tables := filepath.Join(out, "report.md")
	err := errors.Join(toFile(page, html), toFile(tables, markdown))
	a.progress("%s and %s written", page, tables)
	return err
}

// stoppedAt reports which part was interrupted.
type stoppedAt struct{ part string }

func (s stoppedAt) Error() string { return "run the same command again to continue with " + s.part }
func (stoppedAt) Unwrap() error   { return errStopped }

// part runs one benchmark in a child process. The JSON file is renamed into place only once it is
// complete.
func (a *app) part(ctx context.Context, name string, args []string, file, dir, narad string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	os.Remove(file + partial)
	args = append(slices.Clone(args), "--dir", dir, "--json", file+partial)
	if a.quick {
		args = append(args, "--quick")
	}
	if narad != "" && name == "load" {
		args = append(args, "--narad", narad)
	}

	cmd := exec.CommandContext(ctx, self, args...)
	// Interrupt rather than kill, so that the child removes its files.
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.Stderr = a.stderr
	if err := cmd.Run(); err != nil {
		return err
	}
	return os.Rename(file+partial, file)
}

// partial is the suffix of incomplete results.
const partial = ".part"

// found returns a part's results if this binary produced them. For a failed part it returns the
// partial results with a note. It returns nil if there are none.
func found(file, program string, quick bool) *report.Report {
	whole := isCurrent(file, program, quick)
	if !whole {
		file += partial
	}
	r, err := readReport(file)
	if err != nil {
		return nil
	}
	if whole {
		return r
	}
	note := report.Section{Title: "Not complete", Notes: []string{
		"This part failed, so its results are incomplete. Run the same command to retry.",
	}}
	r.Sections = append([]report.Section{note}, r.Sections...)
	return r
}

func readReport(file string) (*report.Report, error) {
	const maxReportBytes = 64 << 20
	text, err := textfile.ReadFile(file, maxReportBytes)
	if err != nil {
		return nil, err
	}
	return report.Read(bytes.NewReader(text))
}

// isCurrent reports whether file holds complete results from this binary with the same --quick
// setting.
func isCurrent(file, program string, quick bool) bool {
	r, err := readReport(file)
	return err == nil && r.Program == program && strings.Contains(r.Command, "--quick") == quick
}
