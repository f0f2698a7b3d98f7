package raft

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// The first start is not kept from making a metastore by what others keep in the data directory, as
// the file system does with lost+found; a topic does keep it.
func TestFirstStartBesideForeignNames(t *testing.T) {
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
