package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/bench/compare"
	"narad/bench/report"
	"narad/internal/testutil/testsize"
	"narad/internal/version"
)

func execute(t *testing.T, args ...string) (string, error) {
	t.Helper()
	var out bytes.Buffer
	a := &app{stdout: &out, stderr: &out}
	root := a.root()
	root.SetArgs(args)
	root.SetOut(&out)
	root.SetErr(&out)
	err := root.Execute()
	return out.String(), err
}

// A run prints a table, writes JSON and HTML, and leaves no other files.
func TestOutputs(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	dir, out := t.TempDir(), t.TempDir()
	text, err := execute(t, "load", "--embedded", "--mode", "full", "--clients", "4", "--duration", "50ms", "--dir", dir,
		"--json", filepath.Join(out, "r.json"), "--html", filepath.Join(out, "r.html"))
	require.NoError(t, err)
	require.Contains(t, text, "embedded: full, 4 clients")
	left, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Empty(t, left)
	r, err := readReport(filepath.Join(out, "r.json"))
	require.NoError(t, err)
	require.Equal(t, "load", r.Name)
	require.Len(t, r.Sections[0].Data, 1)
	page, err := os.ReadFile(filepath.Join(out, "r.html"))
	require.NoError(t, err)
	require.Contains(t, string(page), "embedded: full")
}

// --quick shortens only what no flag has set, and its report says that it means nothing.
func TestQuick(t *testing.T) {
	o := compare.Options{Sweep: true, Rounds: 5, Duration: time.Minute}
	given := func(flag string) bool { return flag == "rounds" }
	require.NoError(t, (&app{quick: true}).adjustCompare(&o, given))
	require.Equal(t, 5, o.Rounds)
	require.Equal(t, compare.MinDuration, o.Duration)

	testsize.Require(t, testsize.Medium)
	text, err := execute(t, "load", "--embedded", "--quick", "--dir", t.TempDir())
	require.NoError(t, err)
	require.Contains(t, text, quickNote)
}

func TestVersionFlag(t *testing.T) {
	text, err := execute(t, "--version")
	require.NoError(t, err)
	require.Equal(t, "narad-bench "+version.String()+"\n", text)
}

func TestRefusals(t *testing.T) {
	for _, args := range [][]string{
		{"load", "--mode", "sideways"}, {"load", "--clients", "-1"}, {"load", "--url", "ftp://x"}, {"load", "extra"}, {"all"}, {"nothing"},
		{"load", "--dir", filepath.Join(t.TempDir(), "missing")},
		{"compare", "--sweep", "--clients", "4"},
	} {
		_, err := execute(t, args...)
		require.Error(t, err, args)
	}
}

// Results are reused only if they come from the same binary and --quick setting.
func TestIsCurrent(t *testing.T) {
	file := filepath.Join(t.TempDir(), "x.json")
	require.False(t, isCurrent(file, "mine", false))
	write := func(command, program string) {
		r := &report.Report{Name: "x", Command: command, Program: program}
		require.NoError(t, toFile(file, r.WriteJSON))
	}
	write("narad-bench x", "mine")
	require.True(t, isCurrent(file, "mine", false))
	require.False(t, isCurrent(file, "mine", true))
	write("narad-bench x --quick", "mine")
	require.True(t, isCurrent(file, "mine", true))
	write("narad-bench x", "another")
	require.False(t, isCurrent(file, "mine", false))
	require.NoError(t, os.WriteFile(file, []byte("{"), 0o600))
	require.False(t, isCurrent(file, "mine", false))
}

// A failed part contributes its partial results and a note.
func TestFound(t *testing.T) {
	file := filepath.Join(t.TempDir(), "x.json")
	require.Nil(t, found(file, "mine", false))
	write := func(file, title, program string) {
		r := &report.Report{Name: "x", Program: program, Sections: []report.Section{{Title: title}}}
		require.NoError(t, toFile(file, r.WriteJSON))
	}
	write(file, "all of another program", "another")
	require.Nil(t, found(file, "mine", false))
	write(file+partial, "some", "mine")
	r := found(file, "mine", false)
	require.Len(t, r.Sections, 2)
	require.Equal(t, "Not complete", r.Sections[0].Title)
	require.Equal(t, "some", r.Sections[1].Title)
	write(file, "all", "mine")
	require.Len(t, found(file, "mine", false).Sections, 1)
}

// An interrupted command returns immediately and leaves no files.
func TestStopped(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	a := &app{stdout: io.Discard, stderr: io.Discard, dir: t.TempDir()}
	ctx, stop := context.WithCancel(t.Context())
	err := a.report(ctx, "x", func(dir string) ([]report.Section, error) {
		stop()
		for t.Context().Err() == nil {
			if err := os.WriteFile(filepath.Join(dir, "data"), nil, 0o600); err != nil {
				break
			}
		}
		return nil, nil
	})
	require.ErrorIs(t, err, errStopped)
	left, err := os.ReadDir(a.dir)
	require.NoError(t, err)
	require.Empty(t, left)
}

// The last line of a run states its outcome.
func TestLastLine(t *testing.T) {
	a := &app{}
	require.Equal(t, "narad-bench: no such thing", a.failed(errors.New("no such thing")), "nothing was measured")
	a.measured, a.began = "narad-bench all", time.Now()
	require.Regexp(t, `^FAIL  narad-bench all in .*: disk full$`, a.failed(errors.New("disk full")))
	require.Regexp(t, `^stopped  narad-bench all after [^:]*$`, a.failed(errors.Join(errStopped, nil)))
	require.Regexp(t, `^stopped  narad-bench all after .*: run the same command again to continue with load$`, a.failed(stoppedAt{"load"}))
}
