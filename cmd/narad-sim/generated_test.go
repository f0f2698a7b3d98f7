package main

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEditedScenarioIsKept(t *testing.T) {
	t.Chdir(t.TempDir())
	require.Equal(t, "seed-7.txt", scenarioPath(7, "drawn"))
	require.NoError(t, os.WriteFile("seed-7.txt", []byte("drawn"), 0o644))
	require.Equal(t, "seed-7.txt", scenarioPath(7, "drawn"))
	require.NoError(t, os.WriteFile("seed-7.txt", []byte("edited"), 0o644))
	require.Equal(t, "seed-7-2.txt", scenarioPath(7, "drawn"))
}
