package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCrashRejectsBadInput(t *testing.T) {
	valid := []string{"crash", "--workload", "touch f", "--check", "true"}
	for _, wrong := range [][]string{
		{"--workload", " "}, {"--model", "zfs"}, {"--faults", "fire"}, {"--time", "0s"}, {"--jobs", "-1"},
		{"--replay", "x"}, {"--report", filepath.Join(t.TempDir(), "no", "report.html")}, {"extra"},
	} {
		require.Equal(t, exitUsage, execute(append(valid, wrong...)), "%v", wrong)
	}
	require.Equal(t, exitUsage, execute([]string{"crash", "--replay", t.TempDir()}))
}

func TestCrashReportsAndReplays(t *testing.T) {
	out := t.TempDir()
	page := filepath.Join(out, "report.html")
	test := func(workload string) int {
		return execute([]string{"crash", "--out", out, "--report", page, "--time", "1h", "--check-timeout", "1h",
			"--setup", "echo old >f", "--workload", workload, "--check", "test -s f"})
	}
	if test("touch g") == exitUsage {
		t.Skip("this machine mounts no FUSE file system")
	}
	require.Equal(t, exitOK, test("echo new >t; sync t; mv t f"))
	require.Equal(t, exitFailed, test("echo new >t; mv t f"))
	html, err := os.ReadFile(page)
	require.NoError(t, err)
	require.Contains(t, string(html), "t was renamed to f before its contents were synced")

	replay := []string{"crash", "--replay", filepath.Join(out, "failure-1")}
	require.Equal(t, exitFailed, execute(replay))
	require.Equal(t, exitOK, execute(append(replay, "--check", "echo repaired >f")))
	require.Equal(t, exitFailed, execute(replay), "a replay must not modify the saved state")
}
