package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/sim/campaign"
)

func TestDiffFindsChangedPackages(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("needs git")
	}
	t.Chdir(t.TempDir())
	t.Setenv("GOWORK", "off")
	t.Setenv("GOFLAGS", "")
	write := func(name, text string) {
		require.NoError(t, os.MkdirAll(filepath.Dir(name), 0o755))
		require.NoError(t, os.WriteFile(name, []byte(text), 0o644))
	}
	git := func(args ...string) {
		identity := []string{"-c", "user.name=a", "-c", "user.email=a@example.com"}
		out, err := exec.Command("git", append(identity, args...)...).CombinedOutput()
		require.NoError(t, err, "%s", out)
	}
	write("go.mod", "module narad")
	write("sim/workload/a.go", `package workload; import (_ "narad/wal"; _ "narad/segment")`)
	write("wal/a.go", "package wal")
	write("segment/a.go", "package segment")
	git("init")
	git("add", ".")
	git("commit", "--no-gpg-sign", "-m", "first")

	write("wal/a_test.go", "package wal")
	write("sim/workload/b.go", "package workload")
	write("server/backup/a.go", "package backup")
	_, err := readDiff("HEAD")
	require.EqualError(t, err,
		"no simulated package has changed since HEAD; the simulator does not run server/backup")

	write("segment/a.go", "package segment // changed")
	d, err := readDiff("HEAD")
	require.NoError(t, err)
	require.Equal(t, &diff{campaign.Change{"segment"}, []string{"server/backup"}}, d)

	_, err = readDiff("misspelled")
	require.ErrorContains(t, err, "misspelled")
}

// allGoalsBut returns the counts of a campaign that has missed only some goals.
func allGoalsBut(missed ...string) map[string]int {
	reached := map[string]int{}
	for _, g := range campaign.AllGoals() {
		reached[g.ID] = 1
	}
	for _, id := range missed {
		delete(reached, id)
	}
	return reached
}

func TestVerdictSaysWhatAChangeHasNotReached(t *testing.T) {
	r := &results{Diff: &diff{Simulated: campaign.Change{"wal"}}, Goals: allGoalsBut("S-13")}
	text, _ := render(r.verdict())
	require.Regexp(t, `^changed +wal\ngoals +\d+ of \d+ reached\nok +0 seeds in 0s\n$`, text)

	r.Diff = &diff{campaign.Change{"committer"}, []string{"cluster/metaraft"}}
	text, _ = render(r.verdict())
	require.Contains(t, text, "committer; NOT SIMULATED: cluster/metaraft\n")
	require.Contains(t, text, "NOT REACHED  S-13: both slots")
	require.Contains(t, text, "in 0s, but with 1 goal not reached, 1 package not simulated\n")

	r.Diff, r.Campaign.Allow = nil, "design"
	text, _ = render(r.verdict())
	require.Contains(t, text, "add --diff HEAD\n")
	require.Contains(t, text, "but with 1 goal not reached\n")
}
