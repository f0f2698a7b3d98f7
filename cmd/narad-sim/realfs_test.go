package main

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testsize"
)

func TestRealfs(t *testing.T) {
	dir := t.TempDir()
	require.Equal(t, 0, runRealfs([]string{"-rounds", "1", "-sessions", "1", "-run", "50ms", "-cuts", "2", "-draws", "2", "-dir", dir}))
	left, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Empty(t, left)
	for _, wrong := range [][]string{{"-rounds", "0"}, {"-disk", "soft"}, {"more"}, {"-nothing"}} {
		require.Equal(t, 2, runRealfs(wrong), "%v", wrong)
	}
	require.Equal(t, 1, runRealfs([]string{"-image", dir}), "nothing was kept there")
}

func TestRealfsForwardsFlags(t *testing.T) {
	var f realfsFlags
	require.NoError(t, parseInto(&f, []string{"-rounds", "3", "-mutant", exampleMutant, "-json", "--run=1s"}))
	require.ElementsMatch(t, []string{"realfs", "--rounds=3", "--mutant=" + exampleMutant, "--json=true", "--run=1s"}, f.forward)
}

// A mutant that only a power loss exposes is caught on real files.
func TestRealfsFindsAMutant(t *testing.T) {
	testsize.Require(t, testsize.Soak) // it rebuilds the binary
	require.Equal(t, 1, runRealfs([]string{"-mutant", "roll-without-directory-sync", "-rounds", "30", "-dir", t.TempDir()}))
}
