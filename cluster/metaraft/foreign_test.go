package metaraft

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// Unrelated entries in the data directory, such as lost+found, do not prevent the first start from
// creating a metastore. A topic directory does.
func TestFirstStartIgnoresUnrelatedFiles(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"lost+found", "topics/lost+found", "topics/backup/old", "topics/empty", "notes"} {
		require.NoError(t, os.MkdirAll(filepath.Join(dir, name), 0o700))
	}
	for _, name := range []string{"README", "topics/README", "topics/backup/README"} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte("mine"), 0o600))
	}
	open(t, dir, Config{}).Close()
	require.DirExists(t, filepath.Join(dir, "topics/backup/old"))

	require.NoError(t, os.RemoveAll(filepath.Join(dir, "raft")))
	require.NoError(t, os.MkdirAll(filepath.Join(dir, "topics/orders/p00000"), 0o700))
	_, err := Open(dir, Config{})
	require.ErrorContains(t, err, "topics/orders exists")
}
