package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/sim/cost"
)

const shortLoad = "topic t --partitions 4; load t 1s --rate 50"

// runCosts runs a scenario, whose lines are separated by "; ", and returns what that prints.
func runCosts(t *testing.T, text, args string) (status int, stdout, stderr string) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.WriteFile("s.txt", []byte(strings.ReplaceAll(text, "; ", "\n")), 0o644))
	return executePrinting(t, append([]string{"run", "s.txt"}, strings.Fields(args)...))
}

// executePrinting runs a command and returns what it prints, by way of files in the current
// directory.
func executePrinting(t *testing.T, args []string) (status int, stdout, stderr string) {
	capture := func(stream **os.File, name string, into *string) (end func()) {
		file, err := os.Create(name)
		require.NoError(t, err)
		before := *stream
		*stream = file
		return func() {
			*stream = before
			require.NoError(t, file.Close())
			printed, err := os.ReadFile(name)
			require.NoError(t, err)
			*into = string(printed)
		}
	}
	defer capture(&os.Stdout, "stdout", &stdout)()
	defer capture(&os.Stderr, "stderr", &stderr)()
	return execute(args), "", ""
}

func TestCostsAreTheSameWithAnyWorkers(t *testing.T) {
	const args = "--seeds 3 --json --report costs.html --vary commit-interval=100ms,1s"
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	status, first, _ := runCosts(t, shortLoad, args)
	require.Equal(t, exitOK, status)
	runtime.GOMAXPROCS(3)
	_, second, _ := runCosts(t, shortLoad, args)
	require.Equal(t, first, second)

	var c cost.Comparison
	require.NoError(t, json.Unmarshal([]byte(first), &c))
	often, seldom := c.Columns[0].Figures, c.Columns[1].Figures
	require.Greater(t, often[cost.Syncs].Min, seldom[cost.Syncs].Max)
	require.Less(t, often[cost.TimeAtRisk].Max, seldom[cost.TimeAtRisk].Min)

	page, err := os.ReadFile("costs.html")
	require.NoError(t, err)
	require.Contains(t, string(page), "<figcaption>syncs per job")
	require.Contains(t, string(page), often[cost.Syncs].String())
}

// otherBuild returns a program that runs a shell command.
func otherBuild(t *testing.T, command string) string {
	if runtime.GOOS == "windows" {
		t.Skip("it needs a shell")
	}
	file := filepath.Join(t.TempDir(), "before")
	require.NoError(t, os.WriteFile(file, []byte("#!/bin/sh\n"+command), 0o755))
	return file
}

func TestCostsAgainstAnotherBuild(t *testing.T) {
	const column = `{"setting": "x", "measured_runs": 1, "figures": {"jobs": {"mean": 77, "min": 77, "max": 77}}}`
	other := otherBuild(t, fmt.Sprintf(`echo "$@" >args; echo '{"format": %d, "columns": [%s, %[2]s]}'`, cost.Format, column))
	status, table, _ := runCosts(t, "seeds 1; "+shortLoad, "--first 5 --vary tracked=false,true --against "+other)
	require.Equal(t, exitOK, status)
	require.Regexp(t, `before x +this build tracked=false +before x +this build tracked=true\njobs +77 +50 +77 +50\n`, table)
	args, err := os.ReadFile("args")
	require.NoError(t, err)
	require.Equal(t, "run --costs --json --seeds=1 --first=5 --vary=tracked=false,true -- s.txt\n", string(args))
}

func TestCostsOfAFailingScenario(t *testing.T) {
	const text = "topic t; produce t a; consume t; sleep 2s; ack a; expect ok"
	status, out, _ := runCosts(t, text, "--seeds 1 --vary visibility=1s,5s")
	require.Equal(t, exitFailed, status)
	require.Contains(t, out, "syncs per job")
	require.Contains(t, out, "line 6 does not hold in 1 run with visibility=1s\n")
	require.Contains(t, out, "s.txt --seed 1 --vary ")

	status, out, _ = runCosts(t, text, "--seed 1 --vary visibility=1s")
	require.Equal(t, exitFailed, status)
	require.Contains(t, out, "line 6 does not hold")
}

func TestCostsRefuseBadInput(t *testing.T) {
	older := otherBuild(t, "echo 'unknown flag: --costs' >&2; exit 2")
	for _, c := range []struct{ text, args, message string }{
		{shortLoad, "--vary comit-interval=1s,2s", `did you mean "commit-interval"`},
		{shortLoad, "--vary commit-interval", "a setting and its values"},
		{shortLoad, "--vary commit-interval=1s", "two or more values"},
		{shortLoad, "--vary commit-interval=1s,1s", "twice"},
		{shortLoad, "--vary commit-interval=1s,5m", "with commit-interval=5m: the intervals must be"},
		{shortLoad, "--vary partitions=1,many", `with partitions=many: s.txt:1: --partitions: "many"`},
		{shortLoad, "--vary rate=1,2", "topic.rate or load.rate"},
		{shortLoad, "--vary zstd=true,false --vary iops=100,200", "only once"},
		{shortLoad, "--json", "needs --costs"},
		{shortLoad, "--costs --seed 1", "--first N --seeds 1"},
		{shortLoad, "--costs s.txt", "one scenario"},
		{shortLoad, "--against missing", "go build -o missing"},
		{shortLoad, "--against " + older, "has measured nothing (unknown flag: --costs)"},
		{shortLoad, "--against " + otherBuild(t, `echo '{"format": 99}'`), "format 99"},
		{"topic t; produce t a", "--vary batch=1,2", `no line "load"`},
		{"topic t; sleep 1s", "--costs", "no jobs to measure"},
		{"topic t; crash; produce t a", "--costs --seeds 1", "no produce succeeds"},
		{"topic t; crash before each sync; produce t a", "--costs", `with "each"`},
		{"topic t; load t 1h", "--costs", "at most 50000 jobs"},
		{"topic t; load t 1ms", "--costs", "before its first job"},
		{"disk --iops 1; " + shortLoad, "--costs", "at least 100 IOPS"},
	} {
		status, _, message := runCosts(t, c.text, c.args)
		require.Equal(t, exitUsage, status, c.args)
		require.Contains(t, message, c.message)
	}
}

// BenchmarkCompareIntervals runs the comparison that the example's comment shows. It should take
// under ten seconds on two cores.
func BenchmarkCompareIntervals(b *testing.B) {
	args := []string{"run", "../../docs/examples/scenarios/load.txt", "--vary", "commit-interval=100ms,1s,10s"}
	for b.Loop() {
		require.Equal(b, exitOK, execute(args))
	}
}
