package main

import (
	"errors"
	"fmt"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"narad/sim/workload"
)

// regressionTest is the source of a test that replays every plan in testdata/regressions.
const regressionTest = `package %s

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/sim/workload"
)

// TestRegressions replays plans that used to fail.
func TestRegressions(t *testing.T) {
	plans, err := filepath.Glob("testdata/regressions/*.json")
	require.NoError(t, err)
	require.NotEmpty(t, plans)
	for _, path := range plans {
		t.Run(filepath.Base(path), func(t *testing.T) {
			f, err := os.Open(path)
			require.NoError(t, err)
			defer f.Close()
			c, err := workload.ReadCase(f)
			require.NoError(t, err)
			require.NoError(t, workload.Run(c.Options()).Err, "original failure: %%s", c.Error)
		})
	}
}
`

// writeRegression writes the plan into a package's testdata/regressions, and adds the test that
// replays those plans if it is missing.
func writeRegression(c workload.Case, dir string) error {
	if c.Error == "" {
		r := workload.Run(recording(c))
		if r.Err == nil {
			return errors.New("this run passes, so it cannot be saved as a regression")
		}
		c = workload.NewCase(c.Options(), r)
		c.Commit = commit()
		c.Mutant = planted
	}

	folder := filepath.Join(dir, "testdata", "regressions")
	if err := os.MkdirAll(folder, 0o755); err != nil {
		return err
	}
	plan := filepath.Join(folder, regressionName(c)+".json")
	if err := writeCase(c, plan); err != nil {
		return err
	}
	fmt.Println("wrote", plan)
	return ensureRegressionTest(dir)
}

// ensureRegressionTest adds regressionTest to the package in dir, unless its file exists.
func ensureRegressionTest(dir string) error {
	test := filepath.Join(dir, "regressions_test.go")
	if _, err := os.Stat(test); err == nil {
		return nil
	}
	name, err := packageName(dir)
	if err != nil {
		return err
	}
	if err := os.WriteFile(test, fmt.Appendf(nil, regressionTest, name), 0o644); err != nil {
		return err
	}
	fmt.Println("wrote", test)
	return nil
}

var notName = regexp.MustCompile(`[^a-z0-9]+`)

// regressionName derives a file name from the failure's fingerprint and the trace hash.
func regressionName(c workload.Case) string {
	name := notName.ReplaceAllString(strings.ToLower(c.Fingerprint), "-")
	name = strings.Trim(name, "-")
	name = strings.Trim(name[:min(len(name), 60)], "-") // the cut may end on a dash
	shortHash := c.Hash[:min(len(c.Hash), 8)]
	return name + "-" + shortHash
}

// packageName returns the name of the external test package in a directory.
func packageName(dir string) (string, error) {
	files, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil {
		return "", err
	}
	slices.Sort(files)
	if len(files) > 0 {
		f, err := parser.ParseFile(token.NewFileSet(), files[0], nil, parser.PackageClauseOnly)
		if err != nil {
			return "", err
		}
		return strings.TrimSuffix(f.Name.Name, "_test") + "_test", nil
	}

	// There is no Go file yet, so name the package after its directory.
	abs, err := filepath.Abs(dir)
	if err != nil {
		return "", err
	}
	return notName.ReplaceAllString(strings.ToLower(filepath.Base(abs)), "") + "_test", nil
}
