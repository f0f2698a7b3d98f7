package mutants

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

// Hunt tries to catch the bug with the tests that the mutant names, or else with [Mutant.Run].
func (m Mutant) Hunt(root string, seeds int, first uint64) (Outcome, error) {
	if len(m.Tests) == 0 {
		return m.Run(root, seeds, first)
	}
	return m.runTests(root)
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
	// why matches the first line of a test failure that gives the reason, skipping testify's stack
	// frames.
	why = regexp.MustCompile(`(?m)^\s+(?:Error:|Messages:)?\s*((?:[A-Z]+-\d+|Not equal|"?\S).*)$`)
)

// runTests runs the mutant's tests with the bug in place. A failing test has caught the bug; a
// failing build is an error. The build is a separate step, so that its CPU time is not counted.
func (m Mutant) runTests(root string) (Outcome, error) {
	o := Outcome{Name: m.Name, Title: m.Title, Files: m.Files()}
	err := m.withOverlay(root, func(overlay string) error {
		binary := filepath.Join(filepath.Dir(overlay), "test")
		build := goCommand(root, "test", overlay, "-vet=off", "-c", "-o", binary, m.Package)
		if out, err := build.CombinedOutput(); err != nil {
			return fmt.Errorf("mutants: %s does not build: %w\n%s", m.Name, err, out)
		}
		test := exec.Command(binary, "-test.timeout=5m", "-test.run", "^("+strings.Join(m.Tests, "|")+")$")
		test.Dir = filepath.Join(root, m.Package)
		test.Env = append(test.Environ(), "NARAD_TEST_SIZE=long",
			// A test that builds the server must get the bug too.
			"GOFLAGS="+os.Getenv("GOFLAGS")+" -overlay="+overlay)
		out, err := test.CombinedOutput()
		if test.ProcessState != nil {
			o.CPUSeconds = (test.ProcessState.UserTime() + test.ProcessState.SystemTime()).Round(time.Millisecond).Seconds()
		}
		return o.judge(m, string(out), err)
	})
	return o, err
}

// judge interprets the output of a test binary.
func (o *Outcome) judge(m Mutant, out string, err error) error {
	var exit *exec.ExitError
	switch {
	case err != nil && !errors.As(err, &exit):
		return err
	case err == nil && strings.Contains(out, "no tests to run"):
		return fmt.Errorf("mutants: %s names no test of %s: %s", m.Name, m.Package, strings.Join(m.Tests, " "))
	case err == nil:
		return nil
	}
	o.Caught, o.Expected, o.By = true, true, m.Tests[0]
	if failed := failedTest.FindStringSubmatch(out); failed != nil {
		o.By = failed[1]
	} else { // a panic or a hang ends the test process before it prints a verdict
		o.Error = firstLine(out)
		return nil
	}
	// The reason follows the innermost verdict: that of a subtest, or of a test's child process.
	if text := why.FindStringSubmatch(out[strings.LastIndex(out, "--- FAIL: "+o.By):]); text != nil {
		o.Error = text[1]
	}
	return nil
}
