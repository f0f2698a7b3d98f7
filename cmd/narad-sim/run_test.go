package main

import (
	"encoding/xml"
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

func TestRunDirectory(t *testing.T) {
	dir, junit := t.TempDir(), filepath.Join(t.TempDir(), "report.xml")
	run := func() int { return execute([]string{"run", dir, "--seeds=2", "--junit", junit}) }
	add := func(name, line string) {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte("topic t\nproduce t a\ndrain t\n"+line), 0o644))
	}
	add("README.md", "no scenario")
	require.Equal(t, exitUsage, run(), "there is nothing to play")
	add("b.txt", "expect only a")
	require.Equal(t, exitOK, run())
	add("c.txt", "powerloss")
	typo := filepath.Join(dir, "c.txt")
	require.Equal(t, exitUsage, execute([]string{"run", typo}))
	require.Equal(t, exitUsage, execute([]string{"run", typo, "--junit", junit}))
	require.FileExists(t, junit)
	require.Equal(t, exitUsage, run())
	add("a.txt", "expect nothing")
	require.Equal(t, exitFailed, run(), "a typo must not hide a failure")

	text, err := os.ReadFile(junit)
	require.NoError(t, err)
	var suite junitSuite
	require.NoError(t, xml.Unmarshal(text, &suite))
	require.Len(t, suite.Cases, 3)
	require.Equal(t, []int{3, 1, 1}, []int{suite.Tests, suite.Failures, suite.Errors})
	require.Nil(t, suite.Cases[2].Failure)
	require.Contains(t, suite.Cases[2].Error.Text, "c.txt:4")
	require.Contains(t, suite.Cases[0].Failure.Text, "a.txt --seed")
	require.Nil(t, suite.Cases[1].Failure)
}
