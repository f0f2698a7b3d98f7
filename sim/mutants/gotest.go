package mutants

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// Hunt tries to catch the bug with the tests that the mutant names, or else with [Mutant.Run].
func (m Mutant) Hunt(root string, seeds int, first uint64, extra ...string) (Outcome, error) {
	if len(m.Tests) == 0 {
		return m.Run(root, seeds, first, extra...)
	}
	return m.runTests(root)
}

// CheckTests returns an error unless the tests that the mutant names pass without its patch.
func (m Mutant) CheckTests(root string) error {
	m.files, m.sharedOverlay = nil, ""
	o, err := m.runTests(root)
	if err == nil && o.Caught {
		return fmt.Errorf("%s also fails without the patch: %s", o.By, o.Error)
	}
	return err
}

// parseTests reads "./package Test1 Test2".
func parseTests(value string) (pkg string, tests []string, err error) {
	words := strings.Fields(value)
	if len(words) < 2 || !strings.HasPrefix(words[0], "./") {
		return "", nil, fmt.Errorf("%q is not a package and names of its tests", value)
	}
	return words[0], words[1:], nil
}

var (
	failedTest = regexp.MustCompile(`(?m)^\s*--- FAIL: (\S+)`)
	// failureReason matches the first line of a test failure that gives the reason, skipping
	// testify's stack frames.
	failureReason = regexp.MustCompile(`(?m)^\s+(?:Error:|Messages:)?\s*((?:[A-Z]+-\d+|Not equal|"?\S).*)$`)
)

// runTests runs the mutant's tests with the bug in place. A failing test has caught the bug; a
// failing build is an error. The build is a separate step, so that its CPU time is not counted.
func (m Mutant) runTests(root string) (Outcome, error) {
	o := Outcome{Name: m.Name, Title: m.Title, Files: m.Files()}
	err := m.withOverlay(root, func(overlay string) error {
		binary := filepath.Join(filepath.Dir(overlay), "test")
		build := goCommand(root, "test", overlay, testTags, "-vet=off", "-c", "-o", binary, m.Package)
		if out, err := build.CombinedOutput(); err != nil {
			return fmt.Errorf("mutants: %s does not build: %w\n%s", m.Name, err, out)
		}

		// A test that builds the server must get the bug too. The server does not inherit the
		// environment, so it needs the patch itself, not a switch.
		dir, err := os.MkdirTemp(filepath.Dir(overlay), "own-")
		if err != nil {
			return err
		}
		own, err := m.Overlay(root, dir)
		if err != nil {
			return err
		}

		pattern := "^(" + strings.Join(m.Tests, "|") + ")$"
		test := m.command(binary, "-test.timeout=1h", "-test.failfast", "-test.run", pattern)
		test.Dir = filepath.Join(root, m.Package)
		test.Env = append(test.Environ(), "NARAD_TEST_SIZE=long", "NARAD_BINARY=", "PWD="+test.Dir,
			"GOFLAGS="+os.Getenv("GOFLAGS")+" -overlay="+own)
		out, err := test.CombinedOutput()
		o.CPUSeconds = cpuSeconds(test)
		return o.recordTests(m, string(out), err)
	})
	return o, err
}

// recordTests records in o whether a test binary caught the mutant, given its output and the error
// from running it.
func (o *Outcome) recordTests(m Mutant, out string, err error) error {
	switch {
	case failedToRun(err):
		return err
	case err == nil && strings.Contains(out, "no tests to run"):
		return fmt.Errorf("mutants: %s names no test of %s: %s", m.Name, m.Package, strings.Join(m.Tests, " "))
	case err == nil:
		return nil
	}

	o.Caught = true
	o.Expected = true
	failed := failedTest.FindStringSubmatch(out)
	if failed == nil {
		// A panic or a hang ended the test process before it printed a verdict.
		o.By = m.Tests[0]
		o.Error = firstLine(out)
		return nil
	}

	// The reason follows the innermost verdict, which belongs to a subtest or a child process.
	o.By = failed[1]
	innermost := out[strings.LastIndex(out, "--- FAIL: "+o.By):]
	if reason := failureReason.FindStringSubmatch(innermost); reason != nil {
		o.Error = reason[1]
	}
	return nil
}
