package mutants

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// A site that the simulator misses may still be checked by its package's tests. Those that nothing
// checks are the first to work on.

// UnitTests runs the instrumented tests of one package, each in a process of its own.
//
// Survey and Judge may each be called concurrently, but the survey must be complete before Judge.
type UnitTests struct {
	Runs []Run // one for each test

	runner *Runner
}

// BuildTests is like [Source.Build] for the tests of a package whose names match a regular
// expression. The caller must call Close.
func (s *Source) BuildTests(dir, pkg, pattern string) (*UnitTests, error) {
	u := &UnitTests{runner: &Runner{source: s, pkg: pkg}}
	if files, _ := filepath.Glob(filepath.Join(s.Root, pkg, "*_test.go")); len(files) == 0 {
		return u, nil
	}
	name := strings.ReplaceAll(pkg, "/", ".") + ".test"
	p, err := s.build(filepath.Join(dir, name), "test", "-vet=off", "-c", "./"+pkg)
	if err != nil {
		return nil, err
	}
	u.runner.tests = p

	list := exec.Command(p.path, "-test.list", pattern)
	list.Dir = filepath.Join(s.Root, pkg)
	out, err := list.CombinedOutput()
	if err != nil {
		return nil, errors.Join(fmt.Errorf("list the tests of %s: %w\n%s", pkg, err, out), u.Close())
	}
	for name := range strings.FieldsSeq(string(out)) {
		if strings.HasPrefix(name, "Test") || strings.HasPrefix(name, "Fuzz") {
			u.Runs = append(u.Runs, Run{Test: name})
		}
	}
	return u, nil
}

// Close closes the journal.
func (u *UnitTests) Close() error { return u.runner.Close() }

// Survey is like [Runner.Survey].
func (u *UnitTests) Survey(ctx context.Context, test Run) (failure string, err error) {
	return u.runner.Survey(ctx, test)
}

// Judge drops a finding's site in the tests in which it decides, as [Runner.Judge] does in seeds,
// and sets the finding's Test and Tested. The cheapest test comes first.
func (u *UnitTests) Judge(ctx context.Context, f Finding, budget, timeout time.Duration) (Finding, error) {
	runs := u.runner.deciding(f.Site)
	slices.SortFunc(runs, func(a, b trial) int {
		return cmp.Or(cmp.Compare(a.CPU, b.CPU), cmp.Compare(a.Test, b.Test))
	})
	byTests, err := u.runner.judge(ctx, f.Site, runs, budget, timeout)
	if err != nil {
		return f, err
	}
	f.Tested = byTests.Status
	if f.Tested == Caught {
		f.Test = byTests.Run.Test
	}
	return f, nil
}
