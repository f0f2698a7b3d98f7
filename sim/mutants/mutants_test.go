package mutants

import (
	"bytes"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const root = "../.."

// Every patch must apply to the current source, and the result must be valid Go.
func TestPatchesApply(t *testing.T) {
	all, err := Load()
	require.NoError(t, err)
	require.NotEmpty(t, all)
	for _, m := range all {
		t.Run(m.Name, func(t *testing.T) {
			changed, err := m.Mutated(root)
			require.NoError(t, err)
			for name, text := range changed {
				_, err := parser.ParseFile(token.NewFileSet(), name, text, 0)
				require.NoError(t, err)
				require.False(t, strings.HasSuffix(name, "_test.go"), "a mutant changes production source")
				require.False(t, strings.HasPrefix(name, "sim/"), "a mutant must not weaken the checkers")
			}
		})
	}
}

func TestPatchesAreFiledByPackage(t *testing.T) {
	names := map[string]bool{}
	require.NoError(t, Walk(os.DirFS("testdata"), func(file string, m Mutant) error {
		require.Equal(t, m.Path(), file, "run `make refresh-mutants`")
		require.False(t, names[m.Name], "two patches are called %s", m.Name)
		names[m.Name] = true
		return nil
	}))
}

func TestStalePatchIsAnError(t *testing.T) {
	m, err := Parse("stale", []byte(`mutant: x
symptom: x
rule: WAL-02
expect: INV-03

--- a/go.mod
+++ b/go.mod
@@ -1,1 +1,1 @@
-module other
+module another
`))
	require.NoError(t, err)
	_, err = m.Mutated(root)
	require.ErrorContains(t, err, "stale")
}

// A failing test catches a mutant. A name that matches no test does not.
func TestRecordTests(t *testing.T) {
	m := Mutant{Name: "m", Package: "./wal", Tests: []string{"TestX", "TestY"}}
	run := func(script string) (o Outcome, err error) {
		out, runErr := exec.Command("sh", "-c", script).CombinedOutput()
		return o, o.recordTests(m, string(out), runErr)
	}
	o, err := run(`printf -- '--- FAIL: TestY (0.00s)\n    x_test.go:1: INV-12: no\nFAIL\n'; exit 1`)
	require.NoError(t, err)
	require.True(t, o.Caught)
	require.Equal(t, "TestY", o.By)
	require.Contains(t, o.Error, "INV-12")
	o, err = run(`echo ok`)
	require.NoError(t, err)
	require.False(t, o.Caught)
	o, err = run(`printf -- '--- FAIL: TestX\n  seed 3 failed\n  --- FAIL: TestX\n    the reason\n'; exit 1`)
	require.NoError(t, err)
	require.Equal(t, "the reason", o.Error)
	_, err = run(`echo 'testing: warning: no tests to run'`)
	require.ErrorContains(t, err, "names no test")
	o, err = run(`echo 'panic: boom'; exit 2`)
	require.NoError(t, err)
	require.True(t, o.Caught)
	_, _, err = parseTests("TestX")
	require.Error(t, err)
	pkg, tests, err := parseTests("./wal TestX TestY")
	require.NoError(t, err)
	require.Equal(t, m.Package, pkg)
	require.Equal(t, m.Tests, tests)
}

// Every test that a mutant names exists.
func TestNamedTestsExist(t *testing.T) {
	all, err := Load()
	require.NoError(t, err)
	for _, m := range all {
		for _, name := range m.Tests {
			files, err := filepath.Glob(filepath.Join(root, m.Package, "*_test.go"))
			require.NoError(t, err)
			found := false
			for _, file := range files {
				text, err := os.ReadFile(file)
				require.NoError(t, err)
				found = found || bytes.Contains(text, []byte("func "+name+"(t *testing.T)"))
			}
			require.True(t, found, "%s: %s has no test %s", m.Name, m.Package, name)
		}
	}
}

func TestHeaderIsRequired(t *testing.T) {
	_, err := Parse("bare", []byte("--- a/go.mod\n+++ b/go.mod\n@@ -1,1 +1,1 @@\n-module narad\n+module another\n"))
	require.ErrorContains(t, err, "header needs")
}

func TestCheckTestsLeavesThePatchOut(t *testing.T) {
	root := t.TempDir()
	put(t, root, "go.mod", "module narad\n")
	put(t, root, "a/a_test.go", `package a
import "testing"
func TestBroken(t *testing.T) { t.Fail() }
`)
	all, err := Load()
	require.NoError(t, err)
	m := all[0] // its patch does not apply to this module
	m.Package, m.Tests = "./a", []string{"TestBroken"}
	require.ErrorContains(t, m.CheckTests(root), "TestBroken also fails without the patch")
}
