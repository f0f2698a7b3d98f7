package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Someone who builds and then pulls must not be told to replay a seed at the new commit.
func TestBinaryClaimsOnlyItsOwnSource(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("it needs git")
	}
	t.Chdir(t.TempDir())
	binary := filepath.Join("cmd", "narad-sim", "binary")
	require.NoError(t, os.MkdirAll(filepath.Dir(binary), 0o755))
	require.NoError(t, os.WriteFile(binary, nil, 0o644))
	settings := []string{"-c", "user.name=n", "-c", "user.email=n@example.com", "-c", "commit.gpgsign=false"}
	for _, args := range [][]string{{"init"}, {"add", "."}, {"commit", "-m", "first"}} {
		out, err := exec.Command("git", append(settings, args...)...).CombinedOutput()
		require.NoError(t, err, "%s", out)
	}

	for age, isKnown := range map[time.Duration]bool{time.Hour: false, -time.Hour: true} {
		built := time.Now().Add(-age)
		require.NoError(t, os.Chtimes(binary, built, built))
		revision, _ := checkoutOf(binary)
		require.Equal(t, isKnown, revision != "", "built %v ago", age)
	}

	// A workload joins by a new file, which changes the seeds before git tracks it.
	later := time.Now().Add(time.Hour)
	require.NoError(t, os.Chtimes(binary, later, later))
	_, modified := checkoutOf(binary)
	require.False(t, modified)
	require.NoError(t, os.WriteFile("mine.go", nil, 0o644))
	_, modified = checkoutOf(binary)
	require.True(t, modified)
}
