package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRunScenario(t *testing.T) {
	dir := t.TempDir()
	file, page := filepath.Join(dir, "s.txt"), filepath.Join(dir, "run.html")
	for _, c := range []struct {
		line   string
		status int
		drawn  string
	}{
		{"expect only a", exitOK, "No violation found"},
		{"ack a", exitOK, "it had been acked at"},
		{"expect nothing", exitFailed, "line 4 does not hold"},
		{"expect nothnig", exitUsage, ""},
	} {
		require.NoError(t, os.WriteFile(file, []byte("topic t\nproduce t a\ndrain t\n"+c.line), 0o644))
		for _, runs := range []string{"--seeds=2", "--seed=7"} {
			require.Equal(t, c.status, execute([]string{"run", file, runs, "--report", page}), c.line)
			html, err := os.ReadFile(page)
			require.NoError(t, err)
			require.Contains(t, string(html), c.drawn)
		}
	}
}
