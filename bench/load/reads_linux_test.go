package load

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEvictedFilesAreReadFromTheDisk(t *testing.T) {
	const size = 4 << 20
	dir := t.TempDir()
	if deviceOf(dir) == (Device{}) || TreeReads(os.Getpid()) == (Reads{}) {
		t.Skip("the temporary directory has no disk, or the kernel does not count reads")
	}
	file := filepath.Join(dir, "data")
	require.NoError(t, os.WriteFile(file, make([]byte, size), 0o600))
	require.NoError(t, Evict(dir))

	before := TreeReads(os.Getpid())
	_, err := os.ReadFile(file)
	require.NoError(t, err)
	after := TreeReads(os.Getpid())
	require.GreaterOrEqual(t, after.Calls-before.Calls, int64(size))
	require.GreaterOrEqual(t, after.Disk-before.Disk, int64(size))
}
