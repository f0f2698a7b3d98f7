//go:build linux || darwin

package mutants

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
)

const fixtureWAL = `package wal

import (
	"errors"
	"slices"

	"narad/invariant"
)

type syncCount int

type Log struct {
	Synced syncCount
	Open   map[int]bool
	Steps  int
}

func (l *Log) sync() error { l.Synced += syncCount(1); return nil }

func removeZeros[T comparable](s []T) []T { return slices.Delete(s, 0, 0) }

func (l *Log) Append(seed int) (err error) {
	const never = false && true
	invariant.Check(seed > 0 && len(removeZeros([]int{1})) == 1)
	if invariant.Enabled() {
		if seed < 0 {
			return nil
		}
	}
	if err := l.sync(); err != nil {
		return err
	}
	delete(l.Open, seed)
	var p *int
	if p != nil && *p > 0 {
		return errors.New("positive")
	}
	for n := 0; ; n++ {
		if n == 3 {
			break
		}
	}
	if seed == 2 ||
		seed > 100 {
		l.Steps++
	}
	switch {
	case seed == 2:
	}
	if seed == 3 {
		return nil
	}
	if seed == 3 {
		return errors.New("three")
	}
	return nil
}
`

const fixtureTests = `package wal

import "testing"

func steps(seed int) int {
	var l Log
	l.Append(seed)
	return l.Steps
}

func TestLarge(t *testing.T) {
	if steps(101) != 1 {
		t.Fail()
	}
}

func TestWithoutACheck(t *testing.T) { steps(2) }
`

// fixtureSimulator imitates the output of "narad-sim -json -seeds 1 -first N -profile P".
const fixtureSimulator = `package main

import (
	"fmt"
	"os"
	"strconv"

	"narad/wal"
)

func main() {
	seed, _ := strconv.Atoi(os.Args[5])
	if os.Args[7] != "node" {
		fmt.Println("unknown profile")
		os.Exit(2)
	}
	l := wal.Log{Open: map[int]bool{seed: true}}
	err := l.Append(seed)
	failure := ""
	switch {
	case l.Synced == 0:
		failure = "{\"kind\":\"violation\",\"rule\":\"INV-01\"}"
	case len(l.Open) > 0 || seed == 4:
		failure = "{\"kind\":\"error\",\"error\":\"still open\"}"
	case err != nil:
		failure = "{\"kind\":\"error\"}"
	}
	fmt.Printf("{\"hash\":\"%x\",\"failures\":[%s]}", l.Steps, failure)
}
`

// fixture writes a tiny module with the layout of the real one.
func fixture(t *testing.T) (root string) {
	root, err := filepath.EvalSymlinks(t.TempDir())
	require.NoError(t, err)
	probe, err := os.ReadFile("probe/probe.go")
	require.NoError(t, err)
	put(t, root, "sim/mutants/probe/probe.go", string(probe))
	put(t, root, "go.mod", "module narad\n\ngo 1.26\n")
	put(t, root, "cmd/narad-sim/main.go", fixtureSimulator)
	put(t, root, "invariant/invariant.go",
		"package invariant\nfunc Check(bool) {}\nfunc Enabled() bool { return true }\n")
	put(t, root, "wal/wal.go", fixtureWAL)
	put(t, root, "wal/invariants.go", "package wal\nfunc verify(a, b bool) bool { return a && b }\n")
	put(t, root, "wal/wal_test.go", fixtureTests)
	return root
}

func put(t *testing.T, root, name, text string) {
	name = filepath.Join(root, name)
	require.NoError(t, os.MkdirAll(filepath.Dir(name), 0o755))
	require.NoError(t, os.WriteFile(name, []byte(text), 0o644))
}

func instrument(t *testing.T, root string) *Source {
	s, err := Instrument(root)
	require.NoError(t, err)
	return s
}

func codeOf(sites []Site) (code []string) {
	for _, s := range sites {
		code = append(code, strings.TrimPrefix(s.Key, "wal Log.Append: "))
	}
	return code
}

func TestAutomaticMutants(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	root := fixture(t)
	source := instrument(t, root)
	out, nodeRuns := t.TempDir(), []Run{{Profile: "node"}}
	campaign := func(r *Runner) (findings []Finding) {
		for seed := range uint64(4) {
			failure, err := r.Survey(t.Context(), Run{Profile: "node", Seed: seed + 1})
			require.NoError(t, err)
			require.Equal(t, seed+1 == 4, failure == "still open")
		}
		for _, site := range source.Sites {
			f, err := r.Judge(t.Context(), site, time.Hour, 500*time.Millisecond)
			require.NoError(t, err)
			findings = append(findings, f)
		}
		return findings
	}
	r, err := source.Build(out, nodeRuns)
	require.NoError(t, err)
	defer r.Close()
	findings := campaign(r)

	verdicts := map[string]string{}
	for i, code := range codeOf(source.Sites) {
		verdicts[code] = string(findings[i].Kind) + " " + findings[i].Verdict()
	}
	require.Equal(t, map[string]string{
		"if err != nil":             "error undecided",
		"call l.sync()":             "call caught by INV-01 in node seed 1",
		"call delete(l.Open, seed)": "call caught by error in node seed 1",
		"&& p != nil":               "condition caught by panic in node seed 1",
		"&& *p > 0":                 "condition unreached",
		"if n == 3":                 "condition caught by hang in node seed 1",
		"|| seed == 2":              "condition survived 1 of 1 runs, 1 diverged",
		"|| seed > 100":             "condition undecided",
		"case seed == 2":            "branch survived 1 of 1 runs, 0 diverged",
		"if seed == 3":              "condition caught by error in node seed 3",
		"if seed == 3 #2":           "condition undecided",
	}, verdicts)

	_, err = r.Survey(t.Context(), Run{Profile: "misspelled", Seed: 1})
	require.ErrorContains(t, err, "gave no summary", "a usage error is not a catch")

	t.Run("saved results", func(t *testing.T) {
		again, err := source.Build(out, nodeRuns)
		require.NoError(t, err)
		defer again.Close()
		again.simulator.path = "/no/such/binary"
		require.Equal(t, findings, campaign(again))
	})

	t.Run("report", func(t *testing.T) {
		rep := r.Report("command", findings)
		require.Equal(t, Figures{
			Kind: Condition, Package: "wal", Sites: 7, NeverDecide: 3, Unreached: 1,
			Mutants: 7, Caught: 3, Crashed: 2, Survived: 1,
		}, rep.Figures[0])

		require.NoError(t, rep.Write(filepath.Join(out, "report")))
		page, err := os.ReadFile(filepath.Join(out, "report.html"))
		require.NoError(t, err)
		require.Regexp(t, `if seed == 2 \|\|</div><p id="\w+" class="survived open">`, string(page))
	})

	t.Run("changed code", func(t *testing.T) {
		put(t, root, "wal/wal.go", strings.Replace(fixtureWAL, "n == 3", "n == 4", 1))
		changed, err := instrument(t, root).Build(out, nodeRuns)
		require.NoError(t, err)
		defer changed.Close()
		require.Empty(t, changed.simulator.trials)
	})
}

func TestUnitTestsJudgeWhatTheSimulatorMisses(t *testing.T) {
	root := fixture(t)
	source := instrument(t, root)
	tests, err := source.BuildTests(t.TempDir(), "wal", ".")
	require.NoError(t, err)
	defer tests.Close()
	for _, test := range tests.Runs {
		failure, err := tests.Survey(t.Context(), test)
		require.NoError(t, err)
		require.Empty(t, failure)
	}

	var findings []Finding
	verdicts := map[string]string{}
	for i, code := range codeOf(source.Sites) {
		if strings.Contains(code, "seed") && source.Sites[i].Kind == Condition {
			f := Finding{Site: source.Sites[i], Status: Undecided}
			f, err = tests.Judge(t.Context(), f, time.Hour, time.Minute)
			require.NoError(t, err)
			findings, verdicts[code] = append(findings, f), f.Verdict()
		}
	}
	require.Equal(t, map[string]string{
		"|| seed == 2":    "undecided; survived in unit tests",
		"|| seed > 100":   "undecided; caught by TestLarge",
		"if seed == 3":    "undecided; undecided in unit tests",
		"if seed == 3 #2": "undecided; undecided in unit tests",
	}, verdicts)

	rep := (&Runner{source: source}).Report("command", findings)
	require.Equal(t, 1, rep.Figures[0].UnitTested)
	require.Equal(t, 3, rep.Figures[0].Unchecked)
}

func TestSelectSites(t *testing.T) {
	root := fixture(t)
	before := instrument(t, root).Sites
	for name, want := range map[string]int{
		"wal": 11, "./wal/...": 11, "wal/wal.go": 11, "wal/wal.go:35": 2, before[0].ID: 1, "wa": 0,
	} {
		sites, err := Named(before, []string{name})
		require.Len(t, sites, want, name)
		require.Equal(t, want == 0, err != nil, name)
	}
	require.Equal(t, Sample(before, 3, 1), Sample(before, 99, 1)[:3])
	require.NotEqual(t, Sample(before, 3, 1), Sample(before, 3, 2))

	if _, err := git(root, "init"); err != nil {
		t.Skip(err)
	}
	_, err := git(root, "add", ".")
	require.NoError(t, err)
	_, err = git(root, "-c", "user.name=a", "-c", "user.email=a@example.com", "-c", "commit.gpgsign=false",
		"commit", "-m", "fixture")
	require.NoError(t, err)
	put(t, root, "wal/wal.go", "// Lines move.\n"+strings.Replace(fixtureWAL, "> 100", "> 200", 1))
	put(t, root, "engine/internal/new/new.go", "package new\nfunc f(a bool) { if a {} }\n")
	after := instrument(t, root).Sites
	require.Equal(t, before[0].ID, after[0].ID)
	changed, err := Changed(after, root, "HEAD")
	require.NoError(t, err)
	require.Equal(t, []string{"|| seed > 200", "engine/internal/new f: if a"}, codeOf(changed))
	_, err = Changed(after, root, "no-such-revision")
	require.ErrorContains(t, err, "no-such-revision")
}

func TestScheduleSharesTheBudget(t *testing.T) {
	var r Runner
	for seed := range uint64(3) {
		r.survey = append(r.survey,
			trial{trialKey: trialKey{Run: Run{Profile: "cluster", Seed: seed}}, CPU: 3, Marks: "D"},
			trial{trialKey: trialKey{Run: Run{Profile: "node", Seed: seed}}, CPU: 1, Marks: "D"})
	}
	var order string
	for _, run := range r.schedule(Site{}) {
		order += run.Profile[:1]
	}
	require.Equal(t, "cnnncc", order)
}

func TestInstrumentedPackagesExist(t *testing.T) {
	source := instrument(t, "../..")
	for _, pattern := range instrumented {
		found := Filter(source.Sites, func(s Site) bool {
			matches, _ := filepath.Match(pattern, s.Package)
			return matches
		})
		require.NotEmpty(t, found, "%s has no sites; has it moved?", pattern)
	}
}
