package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/sim/history"
	"narad/sim/mutants"
	"narad/sim/scenario"
	"narad/sim/workload"
)

// docs/guides/planted-bug.md plants a real bug and replays it. These tests build nothing.

// stdout runs a command line, and returns its standard output and exit status.
func stdout(t *testing.T, args ...string) (string, int) {
	file, err := os.Create(filepath.Join(t.TempDir(), "stdout"))
	require.NoError(t, err)
	defer file.Close()
	defer func(old *os.File) { os.Stdout = old }(os.Stdout)
	os.Stdout = file
	status := execute(args)
	text, err := os.ReadFile(file.Name())
	require.NoError(t, err)
	return string(text), status
}

// pretend makes this binary behave as if it contained the example mutant.
func pretend(t *testing.T) {
	planted = exampleMutant
	t.Cleanup(func() { planted = "" })
}

func TestMutantFlag(t *testing.T) {
	f, err := parse([]string{"-mutant", exampleMutant, "-report", "failure.html"})
	require.NoError(t, err)
	require.True(t, f.hunt && f.failure.shrink && f.failure.explain)
	require.Equal(t, "failure.plan.json", f.failure.out)
	require.Equal(t, mutantBudget, f.failure.budget)
	f, err = parse([]string{"-mutant", exampleMutant, "-seed", "3"})
	require.NoError(t, err)
	require.False(t, f.hunt || f.failure.shrink)

	all, err := mutants.Load()
	require.NoError(t, err)
	var tested, profiled mutants.Mutant
	for _, m := range all {
		if len(m.Tests) > 0 {
			tested = m
		} else if m.Profile != "" && !m.Undetected {
			profiled = m
		}
	}
	f, err = parse([]string{"-mutant", profiled.Name})
	require.NoError(t, err)
	require.EqualValues(t, profiled.Profile, f.campaign.Profile)
	_, err = parse([]string{"-mutant", tested.Name, "-profile", "node"})
	require.NoError(t, err)

	for args, want := range map[string]string{
		"ack-before-fsync":                   "Did you mean:\n  " + exampleMutant,
		"bug-138-ack-befor-fsnc":             "Did you mean:\n  " + exampleMutant,
		"nonsense":                           "mutants --list",
		tested.Name:                          "mutants --only " + tested.Name,
		exampleMutant + " -json":             "cannot be combined with --json",
		exampleMutant + " -report no/x.html": "there is no directory no",
	} {
		_, err := parse(strings.Fields("-mutant " + args))
		require.ErrorContains(t, err, want)
	}
}

// fakeGoBuild replaces "go build" with a shell script.
func fakeGoBuild(t *testing.T, script string) {
	goTool, err := exec.LookPath("go")
	if _, noShell := os.Stat("/bin/sh"); err != nil || noShell != nil {
		t.Skip("needs go and /bin/sh")
	}
	bin := t.TempDir()
	script = "#!/bin/sh\n[ $1 = build ] || exec '" + goTool + "' \"$@\"\n" + script
	require.NoError(t, os.WriteFile(filepath.Join(bin, "go"), []byte(script), 0o700))
	t.Setenv("PATH", bin+string(os.PathListSeparator)+os.Getenv("PATH"))
}

// An interrupted go command leaves its work directory behind, so that must be inside ours.
func TestInterruptedBuildLeavesNothing(t *testing.T) {
	tmp, work := t.TempDir(), t.TempDir()
	fakeGoBuild(t, `mkdir "${GOTMPDIR:-$TMPDIR}/go-build1"; exit 1`)
	t.Setenv("TMPDIR", tmp)
	t.Setenv("GOTMPDIR", "")
	require.ErrorContains(t, build("", "./cmd/narad-sim", filepath.Join(work, "x"), work), "does not build")
	require.DirExists(t, filepath.Join(work, "go-build1"))
}

// The second build gets the patch and the user's flags, and decides the exit status.
func TestMutatedBuild(t *testing.T) {
	fakeGoBuild(t, `printf '#!/bin/sh\necho "built with %s"; echo "run with $*"; exit 1' "$*" >"$3"; chmod +x "$3"`)
	text, status := stdout(t, "-mutant", exampleMutant, "-seeds", "7")
	require.Equal(t, 1, status)
	require.Regexp(t, `built with .* -overlay .* main.planted=`+exampleMutant+` ./cmd/narad-sim\n`, text)
	require.Contains(t, text, "run with --mutant="+exampleMutant+" --seeds=7\n")
}

// A search that finds nothing does not say ok, and its next command continues with the same bug.
func TestMissedMutant(t *testing.T) {
	pretend(t)
	text, status := stdout(t, "-mutant", exampleMutant, "-profile", "sparse", "-seeds", "1")
	require.Equal(t, exitOK, status)
	require.Regexp(t, `\nmissed  1 seed in .*\nnext .* -first 2 .*-profile sparse -mutant `+exampleMutant+"\n$", text)
	require.Equal(t, "go run ./cmd/narad-sim -plan 'a b.json' -mutant "+exampleMutant, replayPlan("a b.json"))
}

// A passing run ends with the promises that it has judged and a verdict, whatever else it prints.
func TestPassListsChecks(t *testing.T) {
	dir := t.TempDir()
	page := filepath.Join(dir, "page.html")
	for _, args := range [][]string{
		{"-seeds", "1", "-shard", "1/1", "-out", dir}, {"-seed", "1", "-quiet"}, {"-seed", "1", "-explain"},
		{"-seed", "1", "-until", "1s"}, {"-seed", "1", "-report", page}, {"merge", dir},
	} {
		if args[0] != "merge" {
			args = append(args, "-profile", "sparse")
		}
		text, status := stdout(t, args...)
		require.Equal(t, exitOK, status, args)
		require.Regexp(t, `promise +judged.*\n(.*\n)+ok    .*\n$`, text, args)
	}
	html, err := os.ReadFile(page)
	require.NoError(t, err)
	require.Contains(t, string(html), "no message is lost")
	require.Regexp(t, `<th>INV-\d+</th><td class="n new">[1-9]`, string(html))
}

// The counts come from the checkers: they agree with the run's own totals, and a check that had
// nothing to examine is not listed.
func TestChecksAreCounted(t *testing.T) {
	s, err := scenario.Parse("", "topic t\nproduce t a b\nconsume t\ncrash\nrestart\ndrain t")
	require.NoError(t, err)
	r := workload.Run(workload.Playing(&scenario.Run{Scenario: s, Seed: 1}))
	runs := map[string]int{}
	for c := range r.Checks.All() {
		what, _, _ := strings.Cut(c.What, ":")
		runs[what] = c.Runs
	}
	require.Equal(t, r.Leases, runs["leases"])
	loss := r.Promises[history.NoLoss]
	require.Equal(t, r.Accepted, loss.Judged+loss.AllWaived())
	require.NotRegexp(t, `(?m)^  \S+ +0 `, checkTable(r.Checks.All()))
}

func TestHelpDescribesEveryProfile(t *testing.T) {
	text, _ := stdout(t, "--help")
	for _, p := range workload.Profiles() {
		require.Regexp(t, `\n  `+string(p)+` +\w`, text)
	}
	require.Len(t, profiles, len(workload.Profiles()))
}
