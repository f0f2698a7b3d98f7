package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
	"narad/sim/history"
	"narad/sim/torture"
)

func TestTortureFlags(t *testing.T) {
	var f tortureFlags
	err := parseInto(&f, []string{"-kills", "3", "-seed", "9", "-topics", "2"})
	require.NoError(t, err)
	require.Equal(t, 3, f.config.Kills)
	require.Equal(t, 64, f.config.Consumers)
	for _, wrong := range [][]string{
		{"-kills", "0"}, {"-visibility", "1ms"}, {"more"}, {"-nothing"}, {"-mutant", "x", "-binary", "y"}, {"-mutant", "there-is-none"}, {"-window", "0s"},
		{"-tracked", "4"}, {"-nodes", "2"}, {"-plan", "calm"}, {"-nodes", "3", "-plan", "x"}, {"-nodes", "3", "-disk"},
		{"-replicated"}, {"-nodes", "3", "-replicated"},
	} {
		require.Equal(t, 2, runTorture(wrong), "%v", wrong)
	}
}

func TestTortureIsRepeatedWithItsFlags(t *testing.T) {
	var f tortureFlags
	given := []string{"-visibility", "5s", "-binary", "my narad", "-seed", "9", "-dir", "used"}
	require.NoError(t, parseInto(&f, given))
	require.ElementsMatch(t, []string{"--visibility=5s", "--binary='my narad'", "--seed=9"}, f.again)
	v, _ := f.verdict(nil, os.ErrClosed)
	require.Contains(t, v.next, " --visibility=5s ")
}

func TestTortureWithoutGoUsesTheReleasedServer(t *testing.T) {
	t.Setenv("PATH", "")
	require.ErrorContains(t, new(tortureFlags).prepare(t.TempDir()), "--binary")

	self, err := os.Executable()
	require.NoError(t, err)
	beside := filepath.Join(filepath.Dir(self), "narad")
	require.NoError(t, os.Symlink(self, beside))
	defer os.Remove(beside)
	var f tortureFlags
	require.NoError(t, f.prepare(t.TempDir()))
	require.Equal(t, beside, f.config.Binary)

	planted := tortureFlags{mutant: exampleMutant}
	require.ErrorContains(t, planted.prepare(t.TempDir()), "needs the go tool")
}

func TestTortureLeavesTheDataInItsDirectoryAlone(t *testing.T) {
	var f tortureFlags
	given := t.TempDir()
	f.config.Dir, f.config.Binary = given, "narad"
	require.NoError(t, f.prepare(t.TempDir()))
	require.Equal(t, given, filepath.Dir(f.config.Dir))
}

// The verdict and the HTML report list the violations.
func TestTortureVerdict(t *testing.T) {
	f := tortureFlags{report: filepath.Join(t.TempDir(), "report.html")}
	failures := func(r *torture.Report, runErr error) []string {
		v, err := f.verdict(r, runErr)
		require.NoError(t, err)
		return v.failures
	}
	require.Equal(t, []string{os.ErrClosed.Error()}, failures(nil, os.ErrClosed))
	require.NoFileExists(t, f.report)
	require.Empty(t, failures(&torture.Report{Verdict: &history.Verdict{}}, nil))

	lost := &torture.Report{Verdict: &history.Verdict{Undecided: 2, Violations: []*history.Violation{
		{Rule: "INV-02", Text: "<lost>"}, {Rule: "INV-02"}, {Rule: "INV-06"},
	}}}
	require.Equal(t, []string{"INV-02 in 2 places", "INV-06 in 1 place", "2 history checks timed out"}, failures(lost, nil))
	page, err := os.ReadFile(f.report)
	require.NoError(t, err)
	require.Contains(t, string(page), "INV-02: &lt;lost&gt;")
	f.report = filepath.Join(f.report, "x")
	_, err = f.verdict(lost, nil)
	require.Error(t, err)
}

// Torture catches three server mutants: recovery that ignores acks ahead of a gap, acks that
// compare only the offset, and a graceful stop that ends tracked leases.
func TestTortureFindsMutants(t *testing.T) {
	testsize.Require(t, testsize.Soak) // it kills servers for a minute
	for _, name := range []string{"bug-135-ahead-ignored", "bug-024-ack-by-offset"} {
		require.Equal(t, 1, runTorture([]string{"-kills", "6", "-seed", "3", "-dir", t.TempDir(), "-mutant", name}), name)
	}
	require.Equal(t, 1, runTorture([]string{
		"-nodes", "3", "-plan", "rolling", "-visibility", "10s", "-dir", t.TempDir(),
		"-mutant", "lease-is-not-saved-at-a-stop",
	}))
}
